//! The verdict on service discovery, as text and as JSON.

use super::{DiscoveryBounds, seconds};
use muster_checker::{Nanos, Verdict, counted};
use serde_json::{Value, json};
use std::fmt;
use std::time::Duration;

/// One bug usually breaks its law many times.
const MAX_EXAMPLES: usize = 3;

/// A promise of service discovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiscoveryLaw {
    KeyChanges,
    ServiceChanges,
    Indexes,
    HiddenOverHttp,
    HiddenInDns,
    ListedOverHttp,
    ListedInDns,
    DnsResponds,
}

impl DiscoveryLaw {
    fn name(self) -> &'static str {
        match self {
            DiscoveryLaw::KeyChanges => "key-changes-arrive",
            DiscoveryLaw::ServiceChanges => "service-changes-arrive",
            DiscoveryLaw::Indexes => "indexes-match-bodies",
            DiscoveryLaw::HiddenOverHttp => "failed-is-hidden",
            DiscoveryLaw::HiddenInDns => "failed-is-hidden-in-dns",
            DiscoveryLaw::ListedOverHttp => "healthy-is-listed",
            DiscoveryLaw::ListedInDns => "healthy-is-listed-in-dns",
            DiscoveryLaw::DnsResponds => "dns-responds",
        }
    }

    /// What a violation means.
    fn failure(self) -> &'static str {
        match self {
            DiscoveryLaw::KeyChanges => "a watcher of keys missed a change",
            DiscoveryLaw::ServiceChanges => "a watcher of a service missed a change",
            DiscoveryLaw::Indexes => "a response's index disagrees with its body",
            DiscoveryLaw::HiddenOverHttp => "a failed instance stayed listed",
            DiscoveryLaw::HiddenInDns => "a failed instance stayed in DNS",
            DiscoveryLaw::ListedOverHttp => "a healthy instance was hidden",
            DiscoveryLaw::ListedInDns => "a healthy instance was missing from DNS",
            DiscoveryLaw::DnsResponds => "an agent stopped answering DNS queries",
        }
    }

    /// What [`LawFindings::checked`] counts.
    fn unit(self) -> &'static str {
        match self {
            DiscoveryLaw::KeyChanges | DiscoveryLaw::ServiceChanges => "notification",
            DiscoveryLaw::Indexes | DiscoveryLaw::DnsResponds => "response",
            DiscoveryLaw::HiddenOverHttp | DiscoveryLaw::HiddenInDns => "failure",
            DiscoveryLaw::ListedOverHttp | DiscoveryLaw::ListedInDns => "listing",
        }
    }

    /// Its flag and that flag's value.
    fn bound(self, bounds: DiscoveryBounds) -> Option<(&'static str, Duration)> {
        match self {
            DiscoveryLaw::KeyChanges | DiscoveryLaw::ServiceChanges | DiscoveryLaw::DnsResponds => {
                Some(("notify-within", bounds.notify))
            }
            DiscoveryLaw::Indexes => None,
            DiscoveryLaw::HiddenOverHttp | DiscoveryLaw::HiddenInDns => {
                Some(("hide-within", bounds.hide))
            }
            DiscoveryLaw::ListedOverHttp | DiscoveryLaw::ListedInDns => {
                Some(("show-within", bounds.show))
            }
        }
    }

    fn needs_dns(self) -> bool {
        matches!(
            self,
            DiscoveryLaw::HiddenInDns | DiscoveryLaw::ListedInDns | DiscoveryLaw::DnsResponds
        )
    }
}

/// What the evidence says about one law.
#[derive(Debug)]
pub(super) struct LawFindings {
    pub law: DiscoveryLaw,
    /// How often the law applied.
    pub checked: u64,
    pub violations: u64,
    /// The earliest violations, with their times.
    pub examples: Vec<(Nanos, String)>,
    /// The longest delay that was seen while the agents served.
    pub slowest: Option<Nanos>,
}

impl LawFindings {
    pub(super) fn new(law: DiscoveryLaw) -> LawFindings {
        LawFindings {
            law,
            checked: 0,
            violations: 0,
            examples: Vec::new(),
            slowest: None,
        }
    }

    pub(super) fn measure(&mut self, delay: Nanos) {
        self.slowest = self.slowest.max(Some(delay));
    }

    pub(super) fn violate(&mut self, at: Nanos, describe: impl FnOnce() -> String) {
        self.violations += 1;

        let rank = self.examples.partition_point(|(other, _)| *other <= at);
        if rank < MAX_EXAMPLES {
            self.examples.insert(rank, (at, describe()));
            self.examples.truncate(MAX_EXAMPLES);
        }
    }

    fn result(&self) -> &'static str {
        match (self.violations, self.checked) {
            (1.., _) => "failed",
            (0, 1..) => "passed",
            (0, 0) => "not exercised",
        }
    }
}

/// The findings on all laws.
#[derive(Debug)]
pub(crate) struct DiscoveryReport {
    pub(super) bounds: DiscoveryBounds,
    pub(super) has_dns: bool,
    pub(super) laws: Vec<LawFindings>,
}

impl DiscoveryReport {
    /// The verdict and its reason, unless it passes.
    pub(crate) fn objection(&self) -> Option<(Verdict, String)> {
        let broken = self.laws.iter().filter(|it| it.violations > 0);
        let failures = Vec::from_iter(broken.map(|it| it.law.failure()));
        if !failures.is_empty() {
            return Some((Verdict::Illegal, format!("{}.", failures.join("; "))));
        }

        // Any response exercises the other laws, even if nothing ever changes.
        let has_evidence = self.laws.iter().any(|it| {
            it.checked > 0 && !matches!(it.law, DiscoveryLaw::Indexes | DiscoveryLaw::DnsResponds)
        });
        let reason = "no watcher saw a change, and no instance could be judged. Give a longer --for or --timeout.";
        (!has_evidence).then(|| (Verdict::Unknown, reason.to_owned()))
    }

    pub(crate) fn json(&self) -> Value {
        let laws = self.laws.iter().map(|it| {
            json!({
                "law": it.law.name(),
                "result": it.result(),
                "checked": it.checked,
                "violations": it.violations,
                "bound": it.law.bound(self.bounds).map(|(_, bound)| bound.as_secs_f64()),
                "slowest": it.slowest.map(|delay| delay as f64 / 1e9),
                "examples": Vec::from_iter(it.examples.iter().map(|(_, text)| text)),
            })
        });
        json!({"laws": Value::from_iter(laws)})
    }

    /// The last column of a law's row.
    fn details(&self, findings: &LawFindings) -> String {
        if findings.law.needs_dns() && !self.has_dns {
            return "give --dns".to_owned();
        }

        let mut parts = vec![counted(findings.checked as usize, findings.law.unit())];
        if findings.violations > 0 {
            parts.push(counted(findings.violations as usize, "violation"));
        } else if let Some(slowest) = findings.slowest {
            parts.push(format!("slowest {}", seconds(slowest)));
        }

        let bound = findings.law.bound(self.bounds);
        parts.extend(bound.map(|(flag, bound)| format!("--{flag} {bound:?}")));
        parts.join(", ")
    }
}

impl fmt::Display for DiscoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Service discovery:")?;
        for findings in &self.laws {
            let name = findings.law.name();
            let result = match findings.violations {
                0 => findings.result(),
                _ => Verdict::Illegal.word(),
            };
            writeln!(f, "  {name:<24}  {result:<13}  {}", self.details(findings))?;

            for (_, example) in &findings.examples {
                writeln!(f, "    {example}")?;
            }
        }
        Ok(())
    }
}
