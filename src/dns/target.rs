//! What a name stands for, for `muster explain dns`. It uses the plan that answers real queries.

use super::grammar::NameMeaning;
use super::{DnsSettings, KnownAnswer, Name, NoSuchName, QuestionPlan, RecordType};
use muster_api::explain::Severity;
use muster_config::nearest;
use muster_query::Instance;
use std::net::IpAddr;

/// What a DNS name stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DnsTarget {
    /// A service, a tag, and the DNS-SD label of one instance.
    Service(String, Option<String>, Option<String>),
    /// The node with this name.
    Node(String),
    /// The prepared query with this name or ID.
    PreparedQuery(String),
    /// A reverse lookup of this address.
    Reverse(IpAddr),
    /// A name in another datacenter, if there is one of this name.
    Datacenter(String),
    /// The name alone decides: the severity, the finding's code, and the rest of the verdict.
    Settled(Severity, &'static str, String),
}

/// What the DNS name `name` asks for.
pub fn target_of(name: Name<'_>, settings: &DnsSettings) -> DnsTarget {
    let domain = settings
        .domain
        .name()
        .to_string()
        .trim_end_matches('.')
        .to_owned();
    let labels: Vec<_> = name
        .labels()
        .map(|label| String::from_utf8_lossy(label).to_lowercase())
        .collect();
    let keyword = |at: usize| Some((at, nearest(&labels[at], ["service", "node", "query"])?));
    let (at, keyword) = (1..labels.len()).rev().find_map(keyword).unwrap_or((
        labels
            .len()
            .saturating_sub(settings.domain.name().labels().count())
            .max(labels.len().min(1)),
        "service",
    ));
    let hint = format!(
        "Did you mean {}.{keyword}.{domain}?",
        labels[..at].join(".")
    );
    let fails = |code, why: &str| {
        DnsTarget::Settled(
            Severity::Critical,
            code,
            format!("does not resolve: {why}. {hint}"),
        )
    };
    let exists = |text: &str| DnsTarget::Settled(Severity::Ok, "resolves", text.to_owned());
    match QuestionPlan::of(name, RecordType::Any, settings) {
        QuestionPlan::PreparedQuery { name } => DnsTarget::PreparedQuery(name),
        QuestionPlan::Recurse => DnsTarget::Settled(
            Severity::Unknown,
            "recursed",
            format!("is outside the domain {domain}, so the recursors decide."),
        ),
        QuestionPlan::Settled(KnownAnswer::NotOurs) => fails(
            "outside-domain",
            &format!("it is outside the domain {domain}, and there are no recursors"),
        ),
        QuestionPlan::Settled(KnownAnswer::NoName(NoSuchName::Datacenter(name))) => {
            DnsTarget::Datacenter(name)
        }
        QuestionPlan::Settled(KnownAnswer::NoName(NoSuchName::Mesh)) => {
            fails("bad-name", "there is no service mesh")
        }
        QuestionPlan::Settled(KnownAnswer::NoName(NoSuchName::Form | NoSuchName::Label(_))) => {
            fails("bad-name", "no address has a name of this form")
        }
        QuestionPlan::Settled(KnownAnswer::Address(address)) => {
            exists(&format!("resolves to {address}, which it encodes."))
        }
        QuestionPlan::Ask(lookup) => match lookup.subject {
            NameMeaning::Service { name, tag } => DnsTarget::Service(name, tag, None),
            NameMeaning::Instance { name, tag, label } => {
                DnsTarget::Service(name, tag, Some(label))
            }
            NameMeaning::Node(node) => DnsTarget::Node(node),
            NameMeaning::Reverse(address) => DnsTarget::Reverse(address),
            _ => exists("exists, but has no address."),
        },
        QuestionPlan::Settled(KnownAnswer::Apex | KnownAnswer::Between | KnownAnswer::Domains) => {
            exists("exists, but has no address.")
        }
    }
}

/// Whether DNS-SD names `instance` by this lower-case label.
pub fn has_label(instance: &Instance, label: &str) -> bool {
    super::service::is_called(instance, label)
}
