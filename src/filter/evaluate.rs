//! Binds expressions to a record type and evaluates them.

use super::coerce::{boolean, integer};
use super::fields::{self, Field, FieldType, SelectorStep};
use super::{
    Expression, FieldValue, FilterError, Filterable, MAX_REGEX_BYTES, Match, Operator, TextList,
};
use muster_model::go_regex;
use regex::{Regex, RegexBuilder};

/// How deeply groups of a regular expression may be nested.
const DEEPEST_REGEX: u32 = 100;

/// An expression with resolved selectors and values converted to their fields' types.
#[derive(Debug, Clone)]
pub(super) enum BoundExpression {
    Any(Vec<BoundExpression>),
    All(Vec<BoundExpression>),
    Not(Box<BoundExpression>),
    Test(FieldTest),
}

/// A predicate on a field.
#[derive(Debug, Clone)]
pub(super) struct FieldTest {
    steps: Vec<SelectorStep>,
    asked: FieldPredicate,
    sense: Negation,
    /// The result if a map lacks a key of the selector.
    absent: bool,
}

/// The comparison to apply to a field.
#[derive(Debug, Clone)]
enum FieldPredicate {
    Text(String),
    Integer(i64),
    Boolean(bool),
    /// Contains this substring, element or key.
    Has(String),
    Empty,
    Regex(Regex),
}

/// Whether the result is inverted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Negation {
    Plain,
    Negated,
}

impl BoundExpression {
    pub(super) fn compile(
        expression: &Expression,
        fields: &'static [Field],
    ) -> Result<BoundExpression, FilterError> {
        let all = |parts: &[Expression]| {
            parts
                .iter()
                .map(|part| BoundExpression::compile(part, fields))
                .collect::<Result<Vec<BoundExpression>, _>>()
        };
        Ok(match expression {
            Expression::Or(parts) => BoundExpression::Any(all(parts)?),
            Expression::And(parts) => BoundExpression::All(all(parts)?),
            Expression::Not(inner) => {
                BoundExpression::Not(Box::new(BoundExpression::compile(inner, fields)?))
            }
            Expression::Match(one) => BoundExpression::Test(FieldTest::compile(one, fields)?),
        })
    }

    pub(super) fn make_strict(&mut self) {
        match self {
            BoundExpression::Any(parts) | BoundExpression::All(parts) => {
                parts.iter_mut().for_each(BoundExpression::make_strict)
            }
            BoundExpression::Not(inner) => inner.make_strict(),
            BoundExpression::Test(test) => {
                test.absent &= !matches!(
                    (&test.asked, test.sense),
                    (FieldPredicate::Regex(_), Negation::Plain)
                )
            }
        }
    }

    pub(super) fn takes(&self, record: &dyn Filterable) -> bool {
        match self {
            BoundExpression::Any(parts) => parts.iter().any(|part| part.takes(record)),
            BoundExpression::All(parts) => parts.iter().all(|part| part.takes(record)),
            BoundExpression::Not(inner) => !inner.takes(record),
            BoundExpression::Test(test) => test.holds(FieldValue::Record(record), &test.steps),
        }
    }
}

impl FieldTest {
    fn compile(one: &Match, fields: &'static [Field]) -> Result<FieldTest, FilterError> {
        let (steps, kind) = fields::resolve(&one.selector, fields)?;
        fields::check(&one.selector, kind, one.operator)?;
        let sense = match one.operator {
            Operator::Equal | Operator::In | Operator::IsEmpty | Operator::Matches => {
                Negation::Plain
            }
            Operator::NotEqual | Operator::NotIn | Operator::IsNotEmpty | Operator::NotMatches => {
                Negation::Negated
            }
        };
        // `matches` is also true for a missing value: go-bexpr omits it from the operators that are false there.
        let absent = !matches!(
            one.operator,
            Operator::Equal | Operator::In | Operator::IsNotEmpty
        );
        Ok(FieldTest {
            steps,
            asked: FieldPredicate::compile(one, kind)?,
            sense,
            absent,
        })
    }

    fn holds(&self, value: FieldValue<'_>, steps: &[SelectorStep]) -> bool {
        match (value, steps.split_first()) {
            (value, None) => self.answer(value),
            (FieldValue::Record(record), Some((SelectorStep::Field(name), rest))) => {
                record.field(name, &mut |value| self.holds(value, rest))
            }
            (FieldValue::Records(records), Some((SelectorStep::Field(_), _))) => {
                records.any(&mut |record| self.holds(FieldValue::Record(record), steps))
            }
            (FieldValue::TextMap(map), Some((SelectorStep::Key(key), rest))) => {
                match map.get(key) {
                    Some(text) => self.holds(FieldValue::Text(text), rest),
                    None => self.absent,
                }
            }
            (FieldValue::TextsMap(map), Some((SelectorStep::Key(key), rest))) => {
                match map.get(&**key) {
                    Some(texts) => self.holds(FieldValue::Texts(TextList::Owned(texts)), rest),
                    None => self.absent,
                }
            }
            (FieldValue::RecordMap(map), Some((SelectorStep::Key(key), rest))) => {
                match map.get(key) {
                    Some(record) => self.holds(FieldValue::Record(record), rest),
                    None => self.absent,
                }
            }
            // The record is not of the type that the expression was bound to.
            (_, Some(_)) => false,
        }
    }

    fn answer(&self, value: FieldValue<'_>) -> bool {
        let holds = match (&self.asked, value) {
            (FieldPredicate::Text(asked), FieldValue::Text(text)) => asked == text,
            (FieldPredicate::Integer(asked), FieldValue::Integer(number)) => *asked == number,
            (FieldPredicate::Boolean(asked), FieldValue::Boolean(truth)) => *asked == truth,
            (FieldPredicate::Has(asked), FieldValue::Text(text)) => text.contains(asked.as_str()),
            (FieldPredicate::Has(asked), FieldValue::Texts(texts)) => texts.contains(asked),
            (FieldPredicate::Has(asked), FieldValue::TextMap(map)) => map.get(asked).is_some(),
            (FieldPredicate::Has(asked), FieldValue::RecordMap(map)) => map.get(asked).is_some(),
            (FieldPredicate::Has(asked), FieldValue::TextsMap(map)) => map.contains_key(asked),
            (FieldPredicate::Empty, FieldValue::TextsMap(map)) => map.is_empty(),
            (FieldPredicate::Empty, FieldValue::Texts(texts)) => texts.is_empty(),
            (FieldPredicate::Empty, FieldValue::TextMap(map)) => map.is_empty(),
            (FieldPredicate::Empty, FieldValue::Records(records)) => records.is_empty(),
            (FieldPredicate::Empty, FieldValue::RecordMap(map)) => map.is_empty(),
            (FieldPredicate::Regex(regex), FieldValue::Text(text)) => regex.is_match(text),
            // As above: the predicate is false, negated or not.
            _ => return false,
        };
        holds == (self.sense == Negation::Plain)
    }
}

impl FieldPredicate {
    fn compile(one: &Match, kind: FieldType) -> Result<FieldPredicate, FilterError> {
        let value = || one.value.clone();
        let refused = |why| FilterError::Value {
            value: value(),
            selector: one.selector.join("."),
            why,
        };
        Ok(match one.operator {
            Operator::IsEmpty | Operator::IsNotEmpty => FieldPredicate::Empty,
            Operator::In | Operator::NotIn => FieldPredicate::Has(value()),
            Operator::Matches | Operator::NotMatches => FieldPredicate::Regex(regex(&one.value)?),
            Operator::Equal | Operator::NotEqual => match kind {
                FieldType::Integer => {
                    FieldPredicate::Integer(integer(&one.value).map_err(refused)?)
                }
                FieldType::Boolean => {
                    FieldPredicate::Boolean(boolean(&one.value).map_err(refused)?)
                }
                // `fields::check` rules out comparisons of other types.
                FieldType::Text
                | FieldType::Texts
                | FieldType::TextMap
                | FieldType::TextsMap
                | FieldType::Record(_)
                | FieldType::Records(_)
                | FieldType::RecordMap(_) => FieldPredicate::Text(value()),
            },
        })
    }
}

/// A regular expression in Go's syntax, matched in linear time.
fn regex(expression: &str) -> Result<Regex, FilterError> {
    let build = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(MAX_REGEX_BYTES)
            .nest_limit(DEEPEST_REGEX)
            .build()
    };
    go_regex::compile_with(expression, build).map_err(|error| FilterError::Regex {
        expression: expression.to_owned(),
        why: error.to_string(),
    })
}
