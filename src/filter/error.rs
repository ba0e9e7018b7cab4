//! Errors in filter expressions.

use super::{MAX_DEPTH, MAX_EXPRESSION_BYTES, MAX_REGEXES};
use muster_model::quote;

/// An invalid expression, with Consul's error messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// It does not parse.
    #[error("{0}")]
    Syntax(String),
    /// An unknown field. The selector is given up to the invalid part.
    #[error("Selector {} is not valid", quote(.0))]
    Selector(String),
    /// The operator does not apply to the field's type.
    #[error("Invalid match operator {} for selector {}", quote(.operator), quote(.selector))]
    Operator {
        /// The name of the [`super::Operator`].
        operator: String,
        /// The field.
        selector: String,
    },
    /// A number or boolean is compared with a value of another type.
    #[error("Failed to coerce value {} for selector {}: {why}", quote(.value), quote(.selector))]
    Value {
        /// The offending value.
        value: String,
        /// The field.
        selector: String,
        /// What is wrong, in the words of Go's `strconv`.
        why: String,
    },
    /// An invalid or oversized regular expression.
    #[error("Failed to compile regular expression {}: error parsing regexp: {why}", quote(.expression))]
    Regex {
        /// The regular expression.
        expression: String,
        /// What is wrong with it.
        why: String,
    },
    /// It exceeds Muster's length limit.
    #[error("filter: expression of {0} bytes is longer than the {MAX_EXPRESSION_BYTES} allowed")]
    TooLong(usize),
    /// It exceeds Muster's nesting limit.
    #[error("filter: expression is nested more deeply than the {MAX_DEPTH} levels allowed")]
    TooDeep,
    /// It exceeds Muster's limit of regular expressions.
    #[error("filter: expression has {0} regular expressions, more than the {MAX_REGEXES} allowed")]
    TooManyRegexes(usize),
}
