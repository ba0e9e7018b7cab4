//! Warns of fields that mean nothing for the operation that has them, such as `expect` in a `put`.

use super::{Line, Op, RawMode, RawOutcome};
use crate::warning::Warnings;

pub(super) fn warn(operation: &Line, line: usize, warnings: &mut Warnings) {
    let mut add = |fields: &[(&str, bool)], place: &str| {
        for (field, _) in fields.iter().filter(|(_, is_unchecked)| *is_unchecked) {
            warnings.add(&[field, place].concat(), line, || {
                format!(
                    "{field} is not checked {place}. Remove it, or correct the rest of the line."
                )
            });
        }
    };

    add(&unfit_for_op(operation), "for this op");
    add(&unfit_for_outcome(operation), "with this outcome");

    let parts = operation.parts.iter().filter(|_| operation.op == Op::Txn);
    for part in parts.flatten() {
        add(&unfit_for_op(part), "for the op of its part");
        add(&unfit_for_part(part), "within parts");
    }
}

fn unfit_for_op(line: &Line) -> [(&'static str, bool); 11] {
    let is = |ops: &[Op]| ops.contains(&line.op);
    let writes_value = is(&[Op::Put, Op::Append, Op::Cas, Op::Acquire, Op::Release]);
    let compares = is(&[Op::Cas, Op::Check]);
    let is_get = line.op == Op::Get;
    let creates = line.op == Op::CreateSession;
    let has_session = creates || is(&[Op::DestroySession, Op::Acquire, Op::Release, Op::Holder]);

    [
        ("value", line.value.is_some() && !writes_value),
        (
            "expect",
            line.expect.is_some() && !compares && line.op != Op::DeleteCas,
        ),
        ("expect_value", line.expect_value.is_some() && !compares),
        ("session", line.session.is_some() && !has_session),
        ("expires", line.expires == Some(true) && !creates),
        ("deletes", line.deletes == Some(true) && !creates),
        ("parts", line.parts.is_some() && line.op != Op::Txn),
        ("mode", is_stale(line) && !is_get),
        ("found", line.found.is_some() && !is_get),
        (
            "index",
            line.index.is_some_and(|index| index > 0) && !is_get,
        ),
        ("took", line.took == Some(false) && is_get),
    ]
}

/// A request without a response has no result.
fn unfit_for_outcome(line: &Line) -> [(&'static str, bool); 2] {
    let lacks_result = matches!(line.outcome, Some(RawOutcome::Failed | RawOutcome::Unknown));
    [
        ("took", lacks_result && line.took == Some(true)),
        ("found", lacks_result && line.found.is_some()),
    ]
}

/// The parts of a transaction share its times and its outcome, and are all linearizable.
fn unfit_for_part(part: &Line) -> [(&'static str, bool); 6] {
    [
        ("invoked", part.invoked.is_some()),
        ("returned", part.returned.is_some()),
        ("outcome", part.outcome.is_some()),
        ("took", part.took.is_some()),
        ("mode", is_stale(part)),
        ("index", part.index.is_some_and(|index| index > 0)),
    ]
}

fn is_stale(line: &Line) -> bool {
    matches!(line.mode, Some(RawMode::Stale))
}

#[cfg(test)]
mod tests {
    use crate::Recording;

    fn warnings(fields: &str) -> Vec<String> {
        let line = format!("{{'client':1,'key':'k','invoked':1,'returned':2,{fields}}}");
        let recording = Recording::parse(&line.replace('\'', "\"")).unwrap();

        let warnings = recording.check(Default::default()).warnings;
        warnings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_field_that_means_nothing_in_its_place_gets_a_warning() {
        for (fields, expected) in [
            (
                "'op':'put','value':'a','expect':3,'outcome':'ok'",
                "expect is not checked for this op",
            ),
            (
                "'op':'put','value':'a','index':3,'outcome':'ok'",
                "index is not checked for this op",
            ),
            (
                "'op':'put','value':'a','session':'s','outcome':'ok'",
                "session is not checked",
            ),
            (
                "'op':'delete','expect_value':null,'outcome':'ok'",
                "expect_value is not checked",
            ),
            (
                "'op':'get','took':false,'outcome':'ok'",
                "took is not checked for this op",
            ),
            (
                "'op':'get','found':{'value':'a'},'outcome':'unknown'",
                "found is not checked with this outcome",
            ),
            (
                "'op':'txn','parts':[{'op':'get','key':'k','mode':'stale'}],'outcome':'ok'",
                "mode is not checked within",
            ),
            (
                "'op':'txn','parts':[{'op':'delete','key':'k','expect':3}],'outcome':'ok'",
                "expect is not checked",
            ),
        ] {
            let warnings = warnings(fields);
            let expected = format!("line 1: {expected}");
            assert!(
                matches!(&warnings[..], [only] if only.starts_with(&expected)),
                "{warnings:?}"
            );
        }
    }
}
