//! A test catalog, and a client that decodes responses with hickory-proto.

use crate::{
    ComposedAnswer, Composer, DnsRequest, DnsSettings, Domain, InstanceOrder, LookedUpRecord,
    LookupResult, Name, NamesBelow, OwnedName, QuestionContext, QuestionPlan, RecordType,
    Transport, question,
};
use hickory_proto::op::Message;
use hickory_proto::rr::Record as ReadRecord;
use muster_model::{
    CatalogStatus, CheckStatus, Datacenter, NodeId, NodeName, ServiceSpec, Timestamp,
};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use muster_state::queries::{QueryCommand, QuerySpec, ServiceQuery};
use muster_state::{CatalogCommand, Command, NodeUpdate, Stamped, State};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use std::collections::BTreeMap;
use std::time::Duration;

pub struct World {
    pub state: State,
    pub settings: DnsSettings,
    index: u64,
    composer: Composer,
    draws: ChaCha8Rng,
}

/// The options of a test query.
#[derive(Clone, Copy)]
pub struct QueryOptions<'a> {
    pub transport: Transport,
    /// The size of an OPT record, and its options.
    pub edns: Option<(u16, &'a [u8])>,
    /// Whether the lookup succeeds.
    pub known: bool,
    pub is_private: bool,
    pub age: Duration,
    pub followed: &'a [LookedUpRecord],
}

pub const PLAIN: QueryOptions<'static> = QueryOptions {
    transport: Transport::Udp,
    edns: None,
    known: true,
    is_private: false,
    age: Duration::ZERO,
    followed: &[],
};
pub const TCP: QueryOptions<'static> = QueryOptions {
    transport: Transport::Tcp,
    ..PLAIN
};
pub const EDNS: QueryOptions<'static> = QueryOptions {
    edns: Some((4096, &[])),
    ..PLAIN
};

/// A decoded response.
#[derive(Debug)]
pub struct Received {
    pub message: Message,
    pub bytes: Vec<u8>,
    pub composed: ComposedAnswer,
    /// The names that had to be resolved for it.
    pub follow: Vec<OwnedName>,
}

impl Received {
    pub fn rcode(&self) -> &'static str {
        assert_eq!(
            u16::from(self.message.metadata.response_code),
            self.composed.rcode.number()
        );
        self.composed.rcode.as_str()
    }

    /// The answers, sorted.
    pub fn answers(&self) -> Vec<String> {
        sorted(&self.message.answers)
    }

    pub fn authorities(&self) -> Vec<String> {
        sorted(&self.message.authorities)
    }

    pub fn additionals(&self) -> Vec<String> {
        sorted(&self.message.additionals)
    }

    pub fn is_truncated(&self) -> bool {
        self.message.metadata.truncation
    }
}

fn sorted(records: &[ReadRecord]) -> Vec<String> {
    let mut texts: Vec<String> = records.iter().map(ToString::to_string).collect();
    texts.sort();
    texts
}

pub fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

/// An instance with a port.
pub fn web(port: i64) -> ServiceSpec {
    ServiceSpec {
        port,
        ..ServiceSpec::new(format!("web-{port}"), "web")
    }
}

pub fn name(text: &str) -> OwnedName {
    OwnedName::parse(text).unwrap_or(Name::ROOT.to_owned())
}

impl World {
    pub fn new() -> World {
        let settings = DnsSettings::new(
            Domain::parse("consul").unwrap(),
            None,
            Datacenter::parse("dc1").unwrap(),
        );
        World {
            state: State::default(),
            settings,
            index: 0,
            composer: Composer::default(),
            draws: ChaCha8Rng::seed_from_u64(1),
        }
    }

    /// A prepared query for `web`.
    pub fn prepare(&mut self, name: &str) {
        self.index += 1;
        let service = ServiceQuery {
            service: "web".to_owned(),
            ..ServiceQuery::default()
        };
        let query = QuerySpec {
            name: name.to_owned(),
            service,
            ..QuerySpec::default()
        };
        let id = NodeId::from_u128(self.index.into()).to_string();
        self.state.apply(
            self.index,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command: Command::Query(QueryCommand::Create { id, query }),
            },
        );
    }

    fn register(&mut self, node: NodeSpec, service: Option<ServiceSpec>, checks: Vec<CheckSpec>) {
        let command = CatalogCommand::Register {
            node,
            update: NodeUpdate::Apply,
            service,
            checks,
        };
        self.index += 1;
        self.state.apply(
            self.index,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command: Command::Catalog(command),
            },
        );
    }

    pub fn node(&mut self, name: &str, address: &str, meta: &[(&str, &str)]) {
        self.register(spec(name, address, meta), None, Vec::new());
    }

    pub fn tagged_node(&mut self, name: &str, address: &str, tagged: &[(&str, &str)]) {
        let node = NodeSpec {
            tagged_addresses: pairs(tagged),
            ..spec(name, address, &[])
        };
        self.register(node, None, Vec::new());
    }

    /// Adds a check to an existing node.
    pub fn check_node(&mut self, name: &str, status: CheckStatus) {
        let node = self.state.nodes().get(name).expect("a node").spec.clone();
        self.register(
            node,
            None,
            vec![CheckSpec::of_node("of-node", "of node", status, "")],
        );
    }

    /// Adds an instance to an existing node, with checks in these statuses.
    pub fn service(&mut self, node: &str, service: ServiceSpec, statuses: &[&str]) {
        let node = self.state.nodes().get(node).expect("a node").spec.clone();
        let checks = statuses.iter().enumerate().map(|(at, status)| {
            let check = CheckSpec::of_node(
                &format!("{}-{at}", service.id),
                "c",
                CheckStatus::Passing,
                "",
            );
            CheckSpec {
                service_id: service.id.clone(),
                status: CatalogStatus::parse(status),
                ..check
            }
        });
        let checks = checks.collect();
        self.register(node, Some(service), checks);
    }

    /// Adds `count` nodes with one instance each, at 10.0.x.y.
    pub fn fleet(&mut self, count: usize, named: impl Fn(usize) -> String) {
        for n in 0..count {
            let meta = [("consul-network-segment", ""), ("consul-version", "1.10.0")];
            self.node(&named(n), &format!("10.0.{}.{}", n / 256, n % 256), &meta);
            self.service(&named(n), web(80), &["passing"]);
        }
    }

    pub fn ask(&mut self, text: &str, kind: RecordType) -> Received {
        self.ask_so(text, kind, PLAIN)
    }

    pub fn ask_so(&mut self, text: &str, kind: RecordType, options: QueryOptions<'_>) -> Received {
        self.ask_name(name(text).as_name(), kind, options)
    }

    pub fn ask_name(
        &mut self,
        name: Name<'_>,
        kind: RecordType,
        options: QueryOptions<'_>,
    ) -> Received {
        let mut message = question(0x1234, name, kind);
        if let Some((size, options)) = options.edns {
            message[11] = 1;
            message.extend_from_slice(&[0, 0, 41]);
            message.extend_from_slice(&size.to_be_bytes());
            message.extend_from_slice(&[0; 4]);
            message.extend_from_slice(&(options.len() as u16).to_be_bytes());
            message.extend_from_slice(options);
        }
        let mut request = DnsRequest::read(&message, options.transport).expect("a question");
        request.is_private = options.is_private;
        let plan = QuestionPlan::of(request.name, request.kind, &self.settings);
        let answer = match &plan {
            QuestionPlan::Ask(ask) => Some(ask.query.answer(&self.state)),
            QuestionPlan::Settled(_)
            | QuestionPlan::PreparedQuery { .. }
            | QuestionPlan::Recurse => None,
        };
        let found = match &answer {
            _ if !options.known => LookupResult::Unknown,
            Some(answer) => LookupResult::Rows {
                rows: &answer.rows,
                order: InstanceOrder::Shuffled,
                age: options.age,
            },
            None if matches!(plan, QuestionPlan::PreparedQuery { .. }) => LookupResult::NoQuery,
            None => LookupResult::Nothing,
        };
        let mut query = QuestionContext {
            settings: &self.settings,
            request: &request,
            plan: &plan,
            found,
        };
        let below = match query.names_below() {
            Some(NamesBelow::Certain) => true,
            Some(NamesBelow::Ask(below)) => query.has_below(&below.answer(&self.state).rows),
            None => false,
        };
        if below {
            query.found = LookupResult::Between;
        }
        let follow = self.composer.choose(&query, &mut self.draws);
        let composed = self.composer.compose(
            &query,
            options.followed,
            Timestamp::from_unix_nanos(1_700_000_000_999_999_999),
        );
        response(&request, self.composer.message(), composed, follow)
    }
}

/// Decodes a response and asserts the invariants of all responses.
pub fn response(
    request: &DnsRequest<'_>,
    bytes: &[u8],
    composed: ComposedAnswer,
    follow: Vec<OwnedName>,
) -> Received {
    let message = Message::from_vec(bytes).expect("a message that another parser reads");
    assert!(bytes.len() <= request.limit());
    assert_eq!(
        (
            message.metadata.id,
            message.queries.len(),
            message.edns.is_some()
        ),
        (request.id, 1, request.edns.is_some())
    );
    assert_eq!(
        bytes[12..12 + request.name.as_bytes().len()],
        *request.name.as_bytes(),
        "the question comes back as it was written"
    );
    Received {
        message,
        bytes: bytes.to_vec(),
        composed,
        follow,
    }
}

fn spec(name: &str, address: &str, meta: &[(&str, &str)]) -> NodeSpec {
    NodeSpec {
        id: None,
        name: NodeName::parse(name).unwrap(),
        address: address.to_owned(),
        tagged_addresses: BTreeMap::new(),
        meta: pairs(meta),
        optional: Default::default(),
    }
}
