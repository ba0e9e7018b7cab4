//! Layer 1: `filter=` expressions, parsed once and evaluated against any [`Filterable`] record.
//!
//! This crate is sans-IO, and may use `muster-model` and the rows of `muster-state`.
//!
//! The language, its quirks and its error messages are those of `go-bexpr` 0.1, which Consul 1.10 uses. That parser
//! backtracks without memoization, so nested parentheses take exponential time. This one takes linear time and enforces
//! limits.

mod coerce;
mod error;
mod evaluate;
mod expression;
mod fields;
mod grammar;
mod record;
mod rows;
mod scan;
pub mod selectors;

pub use error::FilterError;
pub use expression::{Expression, Match, Operator};
pub use fields::{Field, FieldType};
pub use record::{FieldValue, Filterable, RecordMap, Records, TextList, TextMap};
pub use rows::CheckRecord;

use evaluate::BoundExpression;

/// Maximum length of an expression, in bytes.
pub const MAX_EXPRESSION_BYTES: usize = 8 * 1_024;

/// How deeply parentheses and `not`s may be nested.
pub const MAX_DEPTH: usize = 64;

/// Maximum size of a compiled regular expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 256 * 1_024;

/// How many regular expressions there may be in one expression.
pub const MAX_REGEXES: usize = 16;

/// An expression bound to one record type.
#[derive(Debug, Clone)]
pub struct Filter {
    root: BoundExpression,
}

impl Filter {
    /// Parses an expression for records with these fields.
    ///
    /// # Errors
    /// A syntax error, an unknown field, an operator that does not apply to its field, or an exceeded limit.
    pub fn parse(text: &str, fields: &'static [Field]) -> Result<Filter, FilterError> {
        let expression = Expression::parse(text)?;
        let regexes = expression.regexes();
        if regexes > MAX_REGEXES {
            return Err(FilterError::TooManyRegexes(regexes));
        }
        Ok(Filter {
            root: BoundExpression::compile(&expression, fields)?,
        })
    }

    /// Makes `matches` false for a key that a map lacks, as an expression that grants access needs.
    #[must_use]
    pub fn strict(mut self) -> Filter {
        self.root.make_strict();
        self
    }

    /// Whether a record matches. It must have the fields that the expression was parsed for.
    pub fn takes(&self, record: &dyn Filterable) -> bool {
        self.root.takes(record)
    }
}

#[cfg(test)]
mod tests;
