//! Compares the sizes that the ledger is told with those that the allocator counts.

use super::{HEAP, is_alone};
use muster_acl::Rights;
use muster_model::memory::{MemoryLedger, MemoryOwner};
use muster_model::{
    CatalogFields, CheckStatus, FormatLevel, Instant, Key, NodeName, ServiceAddress, ServiceSpec,
    SessionId, Timestamp, codec,
};
use muster_query::access::AnswerByNode;
use muster_query::results::{
    AuthorizedList, Form, FormSource, Forms, Lists, ReadPurpose, StatePosition,
};
use muster_query::{Execution, Query, RowFilter, RowVerdict, Rows, Selection, SharedRows};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use muster_state::queries::ServiceQuery;
use muster_state::sessions::{Behavior, SessionCommand, SessionSpec};
use muster_state::{CatalogCommand, Command, Condition, KvCommand, NodeUpdate, Stamped, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Enough for working memory.
const ROWS: usize = 150;
/// How much too high an estimate may be. It includes the production allocator's rounding, which is not counted here.
const MAX_PERCENT: usize = 160;
/// Each list counts the chunks that it shares with others, because it may outlive them, and two copies of its query.
const MAX_PERCENT_OF_STORE: usize = 400;
/// An estimate may always be too high by this much.
const SMALL_BYTES: usize = 512;

/// What each row of a state has.
#[derive(Debug, Clone, Copy)]
struct RowRecipe {
    /// Tags, pairs of metadata and tagged addresses.
    labels: usize,
    checks: usize,
    /// Of each name and value.
    text_bytes: usize,
}

const RECIPES: [RowRecipe; 5] = [
    RowRecipe {
        labels: 0,
        checks: 1,
        text_bytes: 1,
    },
    RowRecipe {
        labels: 1,
        checks: 1,
        text_bytes: 1,
    },
    RowRecipe {
        labels: 3,
        checks: 2,
        text_bytes: 12,
    },
    RowRecipe {
        labels: 40,
        checks: 5,
        text_bytes: 3,
    },
    RowRecipe {
        labels: 2,
        checks: 2,
        text_bytes: 300,
    },
];

#[test]
#[ignore = "long tier"]
fn no_estimate_is_below_the_truth_or_far_above_it() {
    if !is_alone() {
        return;
    }
    let mut comparison = SizeComparison::default();

    for recipe in RECIPES {
        let state = recipe.state();
        comparison.subject = format!("{recipe:?}");

        for query in queries(&RowFilter::default()) {
            comparison.compare_rows(&query, &state);
        }
        for query in queries(&filter(0)) {
            comparison.compare_working_memory(&query, &state);
        }
        comparison.compare_lists(&state);
    }
    comparison.compare_forms();

    assert!(
        comparison.findings.is_empty(),
        "{}",
        comparison.findings.join("\n")
    );
}

fn filter(number: usize) -> RowFilter {
    RowFilter {
        filter: format!("Node != \"{number}\""),
        ..RowFilter::default()
    }
}

fn queries(choice: &RowFilter) -> Vec<Query> {
    let x = || "x".to_owned();
    let key = || Key::from("x");
    let choice = || choice.clone();
    let service = ServiceQuery {
        service: x(),
        ..ServiceQuery::default()
    };

    vec![
        Query::KvGet { key: key() },
        Query::KvList { prefix: key() },
        Query::KvKeys {
            prefix: key(),
            separator: Key::from(""),
        },
        Query::KvKeys {
            prefix: key(),
            separator: Key::from("/"),
        },
        Query::CatalogNodes { choice: choice() },
        Query::CatalogServices { choice: choice() },
        Query::CatalogService {
            service: x(),
            choice: choice(),
        },
        Query::CatalogNode {
            node: x(),
            choice: choice(),
        },
        Query::HealthService {
            service: x(),
            choice: choice(),
        },
        Query::HealthChecks {
            service: x(),
            choice: choice(),
        },
        Query::HealthState {
            state: "any".to_owned(),
            choice: choice(),
        },
        Query::ExecuteForOther {
            query: Box::new(service),
            execution: Execution::default(),
        },
        Query::WholeNode { node: x() },
        Query::WholeCatalog,
        Query::Sessions,
    ]
}

impl RowRecipe {
    fn state(self) -> State {
        let mut state = State::default();
        let commands = (0..ROWS).flat_map(|number| self.commands(number));

        for (index, command) in (1..).zip(commands) {
            state.apply(index, &Stamped::new(Timestamp::default(), command));
        }
        state
    }

    fn commands(self, number: usize) -> [Command; 3] {
        let text = |number: usize| format!("{number:0>width$}", width = self.text_bytes);
        let pairs = || BTreeMap::from_iter((0..self.labels).map(|it| (text(it), text(it))));
        let name = match number {
            0 => "x".to_owned(),
            _ => format!("x{number}"),
        };

        let node = NodeSpec {
            id: None,
            name: NodeName::parse(&name).unwrap(),
            address: "127.0.0.9".to_owned(),
            tagged_addresses: pairs(),
            meta: pairs(),
            optional: CatalogFields::default(),
        };
        let addresses = pairs()
            .into_iter()
            .map(|(tag, address)| (tag, ServiceAddress { address, port: 1 }));
        let service = ServiceSpec {
            tags: (0..self.labels).map(text).collect(),
            meta: pairs(),
            tagged_addresses: addresses.collect(),
            ..ServiceSpec::new("x", "x")
        };
        let check = |it| CheckSpec {
            service_id: "x".to_owned(),
            ..CheckSpec::of_node(&text(it), &text(it), CheckStatus::Passing, &text(it))
        };
        let session = SessionSpec {
            name: text(number),
            node: node.name.clone(),
            lock_delay: Duration::ZERO,
            behavior: Behavior::Release,
            ttl: None,
            node_checks: (0..self.checks).map(text).collect(),
            service_checks: Vec::new(),
        };
        let key = match number {
            0 => name,
            _ => format!("{name}/{}", text(number)),
        };

        [
            Command::Catalog(CatalogCommand::Register {
                node,
                update: NodeUpdate::Apply,
                service: Some(service),
                checks: (0..self.checks).map(check).collect(),
            }),
            Command::Session(SessionCommand::Create {
                id: SessionId::from_u128(number as u128 + 1),
                spec: session,
            }),
            Command::Kv(KvCommand::Put {
                key: Key::from(key.as_str()),
                value: text(number).into(),
                flags: 0,
                condition: Condition::Always,
            }),
        ]
    }
}

#[derive(Default)]
struct SizeComparison {
    subject: String,
    findings: Vec<String>,
}

impl SizeComparison {
    /// Compares `estimate` with what dropping `value` frees.
    fn compare<T>(&mut self, what: &str, estimate: usize, value: T, max_percent: usize) {
        let before = HEAP.current_usage();
        drop(value);
        let real = before - HEAP.current_usage();

        let line = format!("{what} of {}: {estimate} bytes for {real}", self.subject);
        if !(real..=real * max_percent / 100 + SMALL_BYTES).contains(&estimate) {
            self.findings.push(line);
        }
    }

    fn compare_rows(&mut self, query: &Query, state: &State) {
        let what = super::rpcs::variant_name(query);
        let rows = query.answer(state).rows;

        let version = FormatLevel::NEWEST.version();
        let encoded = codec::encode(version, &rows);
        assert!(encoded.len() > 6, "{query:?} has rows");
        let decoded: SharedRows = codec::decode("offered rows", version, &encoded).unwrap();

        let estimate = decoded.decoded_heap_bytes();
        self.compare(&format!("decoded {what}"), estimate, decoded, MAX_PERCENT);
        self.compare(&what, query.result_bytes(&rows), rows, MAX_PERCENT);
    }

    fn compare_working_memory(&mut self, query: &Query, state: &State) {
        let what = format!("working memory for {}", super::rpcs::variant_name(query));

        if let Some(scan) = query.node_scan(state, false) {
            let mut by_node = Box::<AnswerByNode>::default();
            by_node.update(scan, state, &Rights::UNRESTRICTED);
            self.compare(&what, by_node.bytes(), by_node, MAX_PERCENT);
        } else if let Rows::Instances(instances) = &*query.answer(state).rows {
            let selection = Selection::default().of_version(instances, |it| {
                match it.node.spec.name.as_str().ends_with('1') {
                    true => RowVerdict::Unwanted,
                    false => RowVerdict::Taken,
                }
            });
            self.compare(&what, selection.bytes(), selection, MAX_PERCENT);
        }
    }

    /// A store with many variants of each query: with a filter that takes all rows, and with tags that none has.
    fn compare_lists(&mut self, state: &State) {
        let many_tags = |number: usize| RowFilter {
            tags: vec![number.to_string(); 100],
            node_meta: vec![("k".to_owned(), "v".to_owned()); 100],
            ..RowFilter::default()
        };
        let at = StatePosition::default();

        for (kind, choice) in [("filters", filter as fn(_) -> _), ("tags", many_tags)] {
            for (position, sample) in queries(&choice(0)).iter().enumerate() {
                if sample.extent(state).is_none() {
                    continue;
                }
                let ledger = MemoryLedger::default();
                let mut lists = Lists::new(ledger.clone(), usize::MAX);

                // The first entry pays for a node of each table, so a list is not measured alone.
                let variants = (0..12).map(|number| queries(&choice(number)).swap_remove(position));
                let variants = BTreeSet::from_iter(variants);
                for query in &variants {
                    let purpose = ReadPurpose::Watching(1);
                    let reader =
                        AuthorizedList::of_read(query, state, Rights::UNRESTRICTED, false, purpose);
                    let evaluation = lists.begin(Instant::ZERO, &reader, at, state);
                    lists.finish(Instant::ZERO, evaluation.run(state));
                }

                if variants.len() > 1 {
                    let what =
                        format!("lists of {} with {kind}", super::rpcs::variant_name(sample));
                    self.compare(
                        &what,
                        ledger.used(MemoryOwner::Lists),
                        lists,
                        MAX_PERCENT_OF_STORE,
                    );
                }
            }
        }
    }

    fn compare_forms(&mut self) {
        let ledger = MemoryLedger::default();
        let mut forms = Forms::new(ledger.clone());

        for id in 0..100 {
            // As large as the agent's cell, with its lock.
            let cell = Arc::new([0_u8; 128]);
            forms.begin(Instant::ZERO, (FormSource::Offer(id), Form::Encoded), cell);
        }
        self.compare("forms", ledger.used(MemoryOwner::Forms), forms, MAX_PERCENT);
    }
}
