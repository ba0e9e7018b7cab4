//! Generates reads and DNS queries.

use super::client::LOGIN_PAGE;
use super::names::{RandomRequest, TOKENS, accessor};

impl RandomRequest<'_> {
    /// The path of a read that can block, below `/v1/`.
    pub fn blocking_read(&mut self) -> String {
        let (service, letter) = (self.service(), self.letter());
        match self.below(30) {
            0..=2 => format!("kv/{}", self.key()),
            3..=5 => format!("kv/{}?recurse", self.prefix()),
            6 => format!(
                "kv/{}?keys{}",
                self.prefix(),
                self.of(&["", "&separator=/"])
            ),
            7 => self.narrowed("catalog/nodes", "Meta.rack", &[]),
            8..=10 => self.narrowed("catalog/services", "ServiceMeta.v", &["cached"]),
            11..=13 => self.narrowed(
                &format!("catalog/service/{service}"),
                "ServiceMeta.v",
                &["cached", "near=x1", &format!("tag={letter}")],
            ),
            14 => format!(
                "catalog/node/{}{}",
                self.node_or_id(),
                self.of(&["", "?filter=Meta.v==a"])
            ),
            15 => format!("catalog/node-services/{}", self.node_or_id()),
            16..=21 => {
                let params = [
                    "cached",
                    "cached",
                    "cached&passing",
                    "passing",
                    "tag=A",
                    "tag=a&tag=b",
                    "near=_agent",
                    &format!("cached&tag={letter}"),
                ];
                self.narrowed(
                    &format!("health/service/{service}"),
                    "Service.Meta.v",
                    &params,
                )
            }
            22 => self.narrowed(
                &format!("health/checks/{service}"),
                "",
                &["filter=Status==passing"],
            ),
            23 => {
                let path = format!(
                    "health/state/{}",
                    self.of(&["any", "passing", "warning", "critical"])
                );
                self.narrowed(&path, "", &["filter=ServiceName==web"])
            }
            24 => format!("health/node/{}", self.any_node()),
            25 => format!("health/history/{service}"),
            26 => self
                .0
                .pick(&[
                    "internal/ui/nodes".into(),
                    "internal/ui/node/x1".into(),
                    "internal/ui/node/x2".to_owned(),
                ])
                .clone(),
            27 => self
                .of(&[
                    "coordinate/nodes",
                    "coordinate/node/x1",
                    "coordinate/node/n1",
                ])
                .to_owned(),
            _ => match self.below(3) {
                0 => "session/list".to_owned(),
                1 => format!("session/info/{}", self.any("session")),
                _ => format!("session/node/{}", self.any_node()),
            },
        }
    }

    /// The path of a read that a client agent serves from its cache.
    pub fn cached_read(&mut self) -> String {
        let service = self.of(&["web", "db"]);
        self.0
            .pick(&[
                format!("health/service/{service}?cached"),
                format!("catalog/service/{service}?cached"),
                "catalog/services?cached".into(),
            ])
            .clone()
    }

    /// The path of a stream.
    pub fn stream(&mut self) -> String {
        match self.below(3) {
            0 => format!("kv/{}?stream", self.prefix()),
            1 => format!(
                "health/service/{}?stream{}",
                self.service(),
                self.of(&["", "&passing"])
            ),
            _ => "catalog/services?stream".to_owned(),
        }
    }

    /// The path of a read that never blocks.
    pub fn single_read(&mut self) -> String {
        match self.below(6) {
            0 => format!("kv/{}?at={}", self.key(), self.any("past")),
            1 => format!("kv/{}?recurse&at={}", self.prefix(), self.any("past")),
            2 => format!("kv/{}?history", self.key()),
            3 => self
                .of(&["operator/autopilot/configuration", "operator/usage"])
                .to_owned(),
            _ => self.blocking_read(),
        }
    }

    /// The path of a read of prepared queries that can block.
    pub fn definition_read(&mut self) -> String {
        if self.one_in(2) {
            "query".to_owned()
        } else {
            format!("query/{}", self.any("query"))
        }
    }

    pub fn query_read(&mut self) -> String {
        match self.below(8) {
            0 => self.definition_read(),
            1 => format!("query/{}/explain", self.query()),
            _ => format!(
                "query/{}/execute{}",
                self.query(),
                self.of(&["", "", "?near=x2"])
            ),
        }
    }

    /// The path of a read of ACLs that can block.
    pub fn acl_read(&mut self) -> String {
        match self.below(7) {
            0 => "acl/tokens".to_owned(),
            1 => format!("acl/token/{}", accessor(self.below(TOKENS))),
            2 => "acl/token/self".to_owned(),
            3 => "acl/policies".to_owned(),
            4 => format!("acl/policy/name/p{}", self.below(3)),
            5 => "acl/roles".to_owned(),
            _ => format!("acl/role/name/r{}", self.below(2)),
        }
    }

    /// The path of a page of the web UI.
    pub fn page(&mut self) -> String {
        let (service, node) = (self.service(), self.any_node());
        let search = self.of(&[
            "",
            "",
            "?filter=tag:a",
            "?filter=node:x",
            "?filter=b",
            "?filter=status:crit",
            "?status=passing",
            "?sort=name",
        ]);
        let pages = [
            "overview".to_owned(),
            "locks".to_owned(),
            format!("services{search}"),
            format!("nodes{search}"),
            format!("services/{service}/instances{search}"),
            format!("nodes/{node}{search}"),
            format!("kv/{}{}", self.prefix(), self.of(&["", "?filter=a"])),
        ];
        match self.below(8) {
            0 => LOGIN_PAGE.to_owned(),
            1 => format!("/ui/dc1/kv/{}?do=deleted", self.prefix()),
            _ => format!("/ui/dc1/{}", self.0.pick(&pages)),
        }
    }

    pub fn why(&mut self) -> String {
        let (resource, name) = if self.one_in(2) {
            ("key", self.key())
        } else {
            ("service", self.service())
        };
        format!(
            "acl/why?accessor={}&permission={resource}:{}&name={name}",
            accessor(self.below(TOKENS)),
            self.of(&["read", "write"])
        )
    }

    pub fn dns_name(&mut self) -> String {
        let datacenter = self.of(&["", "", "", ".dc1", ".dc2", ".dc3"]);
        match self.below(12) {
            0 => "zone.query.consul".to_owned(),
            8 | 9 => format!("{}.2.0.192.in-addr.arpa", self.of(&[1, 2, 9, 9])),
            1 | 2 => format!("{}.node{datacenter}.consul", self.of(&["x1", "x2", "n1"])),
            3..=5 => format!("{}.query.consul", self.query()),
            6 | 7 => format!(
                "{}.{}.service{datacenter}.consul",
                self.letter(),
                self.service()
            ),
            _ => format!("{}.service{datacenter}.consul", self.service()),
        }
    }

    fn node_or_id(&mut self) -> &'static str {
        if self.one_in(4) {
            self.node_id()
        } else {
            self.any_node()
        }
    }

    /// A path with one of `params`, with a condition on nodes, with a filter on `field`, or with none of them.
    fn narrowed(&mut self, path: &str, field: &str, params: &[&str]) -> String {
        match self.below(8) {
            0 => format!("{path}?node-meta=rack:{}", self.letter()),
            1 if !field.is_empty() => format!("{path}?filter={field}=={}", self.letter()),
            2..=5 if !params.is_empty() => format!("{path}?{}", self.of(params)),
            _ => path.to_owned(),
        }
    }
}
