//! Chooses the extended DNS error (RFC 8914) that explains a response to tools such as `dig`.

use super::context::{LookupResult, QuestionContext};
use super::edns::ExtendedError;
use super::grammar::NameMeaning;
use super::kind::Rcode;
use super::plan::{KnownAnswer, NoSuchName, QuestionPlan};
use std::fmt::Write as _;
use std::time::Duration;

/// Older results count as stale, as in Consul's `dns.stale_queries`.
pub(super) const STALE: Duration = Duration::from_secs(5);
/// Maximum length of the text, in bytes.
const MAX_TEXT_BYTES: usize = 160;

/// Writes the explanation into `why` and returns its code, if there is one.
pub(super) fn explain(
    query: &QuestionContext<'_>,
    rcode: Rcode,
    why: &mut String,
) -> Option<ExtendedError> {
    why.clear();
    let explained = match (query.plan, query.found) {
        (QuestionPlan::Settled(settled), _) => of_settled(settled, why),
        (QuestionPlan::Recurse, _) if !query.request.recursion_desired => reason(
            why,
            ExtendedError::NotAuthoritative,
            format_args!("name is outside the zone, and recursion was not requested"),
        ),
        (QuestionPlan::Recurse, _) => reason(
            why,
            ExtendedError::NoReachableAuthority,
            format_args!("no recursor answers"),
        ),
        (_, LookupResult::Between) => None,
        (_, LookupResult::Unknown | LookupResult::Nothing) => reason(
            why,
            ExtendedError::NoReachableAuthority,
            format_args!("no server answers"),
        ),
        (_, LookupResult::NoQuery) => reason(
            why,
            ExtendedError::Other,
            format_args!("no such prepared query"),
        ),
        (_, LookupResult::Rows { age, .. } | LookupResult::Executed { age, .. }) if age > STALE => {
            let code = if rcode == Rcode::NxDomain {
                ExtendedError::StaleNxDomain
            } else {
                ExtendedError::StaleAnswer
            };
            reason(
                why,
                code,
                format_args!("as of {} s ago: no server answers", age.as_secs()),
            )
        }
        (_, LookupResult::Rows { .. } | LookupResult::Executed { .. })
            if rcode == Rcode::NxDomain =>
        {
            let explained = of_none(query, why);
            if explained.is_some() && query.settings.has_acls && query.instances().is_empty() {
                why.push_str(", or the DNS token may not read it");
            }
            explained
        }
        (_, LookupResult::Rows { .. } | LookupResult::Executed { .. }) => None,
    };
    if why.len() > MAX_TEXT_BYTES {
        let end = (0..=MAX_TEXT_BYTES)
            .rev()
            .find(|at| why.is_char_boundary(*at))
            .unwrap_or(0);
        why.truncate(end);
    }
    explained
}

fn reason(
    why: &mut String,
    code: ExtendedError,
    text: std::fmt::Arguments<'_>,
) -> Option<ExtendedError> {
    why.write_fmt(text).expect("a string takes any text");
    Some(code)
}

fn of_settled(settled: &KnownAnswer, why: &mut String) -> Option<ExtendedError> {
    match settled {
        KnownAnswer::NotOurs => reason(
            why,
            ExtendedError::NotAuthoritative,
            format_args!("name is outside the zone, and there are no recursors"),
        ),
        KnownAnswer::NoName(NoSuchName::Form | NoSuchName::Label(_)) => reason(
            why,
            ExtendedError::Other,
            format_args!("no name in the zone has this form"),
        ),
        KnownAnswer::NoName(NoSuchName::Datacenter(name)) => reason(
            why,
            ExtendedError::Other,
            format_args!("no datacenter {name} is known"),
        ),
        KnownAnswer::NoName(NoSuchName::Mesh) => reason(
            why,
            ExtendedError::Other,
            format_args!("there is no service mesh"),
        ),
        KnownAnswer::Apex
        | KnownAnswer::Between
        | KnownAnswer::Address(_)
        | KnownAnswer::Domains => None,
    }
}

/// Explains why a lookup produced no answer records.
fn of_none(query: &QuestionContext<'_>, why: &mut String) -> Option<ExtendedError> {
    let QuestionPlan::Ask(ask) = query.plan else {
        return None;
    };
    let found = query.instances().len();
    match &ask.subject {
        NameMeaning::Service {
            name,
            tag: Some(tag),
            ..
        } if found == 0 => reason(
            why,
            ExtendedError::Other,
            format_args!("no instance of {name} has the tag {tag}"),
        ),
        NameMeaning::Service { name, .. } | NameMeaning::Instance { name, .. } if found == 0 => {
            reason(
                why,
                ExtendedError::Other,
                format_args!("no instance of {name} is registered"),
            )
        }
        NameMeaning::Service { .. } => {
            let instances = if found == 1 { "instance" } else { "instances" };
            reason(
                why,
                ExtendedError::Other,
                format_args!("{found} {instances}, none passing"),
            )
        }
        NameMeaning::Instance { .. } => reason(
            why,
            ExtendedError::Other,
            format_args!("no such instance passes"),
        ),
        NameMeaning::Node(name) => reason(
            why,
            ExtendedError::Other,
            format_args!("no node {name} is registered"),
        ),
        NameMeaning::Apex
        | NameMeaning::Between
        | NameMeaning::ServiceList
        | NameMeaning::Domains
        | NameMeaning::PreparedQuery(_)
        | NameMeaning::Address(_)
        | NameMeaning::Reverse(_)
        | NameMeaning::NoName(_)
        | NameMeaning::Foreign => None,
    }
}
