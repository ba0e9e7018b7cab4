//! Floor 1: `filter=` expressions: parsed once, applied to any record that can name its fields.
//!
//! The language, its quirks and its error texts are those of `go-bexpr` 0.1, which Consul 1.10 uses. Its parser tries
//! alternatives without remembering, so that nested parentheses cost it exponential time; ours takes linear time and,
//! at its bounds, refuses.

mod coerce;
mod error;
mod evaluate;
mod expression;
mod fields;
mod grammar;
mod record;
mod scan;

pub use error::FilterError;
pub use expression::{Expression, Match, Operator};
pub use fields::{Field, FieldType};
pub use record::{FieldValue, Filterable, RecordMap, Records, TextList, TextMap};

use evaluate::BoundExpression;

/// The longest expression, in bytes.
pub const MAX_EXPRESSION_BYTES: usize = 8 * 1_024;

/// How deeply parentheses and `not`s may be nested.
pub const MAX_DEPTH: usize = 64;

/// The most memory a compiled regular expression may take, in bytes.
pub const MAX_REGEX_BYTES: usize = 256 * 1_024;

/// How many regular expressions there may be in one expression.
pub const MAX_REGEXES: usize = 16;

/// An expression made ready for records of one kind.
#[derive(Debug, Clone)]
pub struct Filter {
    root: BoundExpression,
}

impl Filter {
    /// Parses an expression about records with these fields.
    ///
    /// # Errors
    /// It does not parse, names a field that is not there, asks of a field what its kind cannot tell, or exceeds a
    /// bound.
    pub fn parse(text: &str, fields: &'static [Field]) -> Result<Filter, FilterError> {
        let expression = Expression::parse(text)?;
        let regexes = expression.regexes();
        if regexes > MAX_REGEXES {
            return Err(FilterError::TooManyRegexes(regexes));
        }
        Ok(Filter { root: BoundExpression::compile(&expression, fields)? })
    }

    /// Whether a record is wanted. It must have the fields the expression was parsed for.
    pub fn takes(&self, record: &dyn Filterable) -> bool {
        self.root.takes(record)
    }
}

#[cfg(test)]
mod tests;

crate::renamed_constant!(DEEPEST: usize = MAX_DEPTH);
crate::renamed_constant!(LARGEST_REGEX: usize = MAX_REGEX_BYTES);
crate::renamed_constant!(LONGEST: usize = MAX_EXPRESSION_BYTES);
crate::renamed_constant!(MOST_REGEXES: usize = MAX_REGEXES);
