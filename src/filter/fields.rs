//! The schema of filterable records.

use super::{FilterError, Operator};

/// A field of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field {
    /// Its name, as selectors write it.
    pub name: &'static str,
    /// The field's type.
    pub kind: FieldType,
}

impl Field {
    /// Declares a field.
    pub const fn new(name: &'static str, kind: FieldType) -> Field {
        Field { name, kind }
    }
}

/// The type of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldType {
    /// A string.
    Text,
    /// An integer.
    Integer,
    /// A boolean.
    Boolean,
    /// A list of strings.
    Texts,
    /// A map of strings.
    TextMap,
    /// A nested record.
    Record(&'static [Field]),
    /// A list of records. A predicate is true if it is true for any of them.
    Records(&'static [Field]),
    /// A map of records.
    RecordMap(&'static [Field]),
    /// A map of lists of strings.
    TextsMap,
}

impl FieldType {
    fn can(self, operator: Operator) -> bool {
        match operator {
            _ if self == FieldType::TextsMap => FieldType::TextMap.can(operator),
            Operator::Equal | Operator::NotEqual => matches!(
                self,
                FieldType::Text | FieldType::Integer | FieldType::Boolean
            ),
            Operator::In | Operator::NotIn => {
                matches!(
                    self,
                    FieldType::Text
                        | FieldType::Texts
                        | FieldType::TextMap
                        | FieldType::RecordMap(_)
                )
            }
            Operator::IsEmpty | Operator::IsNotEmpty => {
                matches!(
                    self,
                    FieldType::Texts
                        | FieldType::TextMap
                        | FieldType::Records(_)
                        | FieldType::RecordMap(_)
                )
            }
            Operator::Matches | Operator::NotMatches => matches!(self, FieldType::Text),
        }
    }
}

/// A step of a selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SelectorStep {
    /// Into a field of a record.
    Field(&'static str),
    /// Into the value under a map key.
    Key(Box<str>),
}

/// Resolves a selector to its steps and its final type.
pub(super) fn resolve(
    selector: &[String],
    fields: &'static [Field],
) -> Result<(Vec<SelectorStep>, FieldType), FilterError> {
    let mut kind = FieldType::Record(fields);
    let mut steps = Vec::with_capacity(selector.len());
    for (at, name) in selector.iter().enumerate() {
        let unknown = || FilterError::Selector(selector[..=at].join("."));
        kind = match kind {
            FieldType::Record(fields) | FieldType::Records(fields) => {
                let field = fields
                    .iter()
                    .find(|field| field.name == name)
                    .ok_or_else(unknown)?;
                steps.push(SelectorStep::Field(field.name));
                field.kind
            }
            FieldType::TextMap | FieldType::TextsMap => {
                steps.push(SelectorStep::Key(name.as_str().into()));
                if kind == FieldType::TextMap {
                    FieldType::Text
                } else {
                    FieldType::Texts
                }
            }
            FieldType::RecordMap(fields) => {
                steps.push(SelectorStep::Key(name.as_str().into()));
                FieldType::Record(fields)
            }
            FieldType::Text | FieldType::Integer | FieldType::Boolean | FieldType::Texts => {
                return Err(unknown());
            }
        };
    }
    Ok((steps, kind))
}

/// Checks that the operator applies to the selected field's type.
pub(super) fn check(
    selector: &[String],
    kind: FieldType,
    operator: Operator,
) -> Result<(), FilterError> {
    if kind.can(operator) {
        return Ok(());
    }
    Err(FilterError::Operator {
        operator: operator.as_str().to_owned(),
        selector: selector.join("."),
    })
}
