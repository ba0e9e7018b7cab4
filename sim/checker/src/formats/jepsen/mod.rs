//! Jepsen's operations: an `:invoke`, and later an `:ok`, `:fail` or `:info` of the same process.
//!
//! ```text
//! {:process 3, :type :invoke, :f :cas, :value [1 2], :time 5000}
//! INFO  jepsen.util - 3 :invoke :cas [1 2]
//! ```

mod entries;
mod json;
mod nemesis;
mod pairing;
mod shape;
#[cfg(test)]
mod tests;
mod unchecked;

pub(super) use json::is_its_format as is_json;

use super::{LineError, Recording};
use crate::warning::Warnings;
use entries::Entry;
use pairing::Pairing;
use shape::Shape;

/// The meaning of a `:cas` that ends in `:fail` without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailedCas {
    /// The register had another value.
    Refused,
    /// It did not happen, for an unknown reason.
    Ignored,
}

/// Reads a log, EDN, JSON, or operations without the log's prefix.
///
/// Parsed entries would take ten times the memory of their text, so each is paired at once. The shape of the values
/// usually shows in the first few. Whenever an entry reveals more of it, the text is read again.
pub fn read(text: &str, failed_cas: FailedCas) -> Result<Recording, LineError> {
    let mut shape = Shape::default();
    loop {
        match read_as(text, shape, failed_cas) {
            Ok(recording) => return Ok(recording),
            Err(Interruption::Invalid(error)) => return Err(error),
            Err(Interruption::Reshaped(revealed)) => {
                assert_ne!(
                    revealed, shape,
                    "a shape only gains properties, so this ends"
                );
                shape = revealed;
            }
        }
    }
}

/// Why a pass over the text ended early.
enum Interruption {
    Invalid(LineError),
    Reshaped(Shape),
}

impl From<LineError> for Interruption {
    fn from(error: LineError) -> Interruption {
        Interruption::Invalid(error)
    }
}

/// Receives each entry of a text, and the file's warnings so far.
type Visitor<'v> = dyn FnMut(&Entry<'_>, &mut Warnings) -> Result<(), Interruption> + 'v;

fn read_as(text: &str, shape: Shape, failed_cas: FailedCas) -> Result<Recording, Interruption> {
    let mut pairing = Pairing::new(shape, failed_cas);
    pairing.reserve(text.matches("invoke").count().min(text.lines().count()));

    let mut warnings = Warnings::default();
    let mut refusal = None;

    entries::for_each(text, &mut warnings, &mut |entry, warnings| {
        let revealed = shape.with(entry, pairing.has_blank_version(entry));
        if revealed != shape {
            return Err(Interruption::Reshaped(revealed));
        }

        // An entry may be valid in a shape that only a later one reveals.
        if refusal.is_none() {
            refusal = pairing.add(entry, warnings).err();
        }
        Ok(())
    })?;

    match refusal {
        Some(error) => Err(error.into()),
        None => Ok(pairing.finish(warnings)?),
    }
}

/// A text without the quotation marks around it, if it has them.
pub(crate) fn unquoted(text: &str) -> &str {
    text.strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(text)
}
