//! The evidence about a DNS name.

use super::{Collector, Conclusion, undecided};
use futures_util::FutureExt;
use muster_acl::{Resource, Rights};
use muster_agent::wire::Refusal;
use muster_api::ApiError;
use muster_api::explain::Severity;
use muster_dns::DnsTarget;
use muster_dns::{OwnedName, Transport, has_label, target_of};
use muster_model::{Datacenter, Requester, quote};
use muster_query::{Execution, Query, ReadOptions, RowFilter, Rows};
use muster_runtime::Runtime;
use std::collections::BTreeSet;

const ADDRESS_TYPES: [&str; 2] = ["A", "AAAA"];

fn settled(name: String, severity: Severity, code: &'static str, outcome: String) -> Conclusion {
    Box::new(move |inquiry| inquiry.explain_settled_name(&name, (severity, code), &outcome))
}

impl<R: Runtime> Collector<'_, R> {
    fn dns_requester(&self) -> Requester {
        self.explainer.router.dns_requester()
    }

    /// The rights of the DNS token. If it has none, that is reported, and they restrict nothing further.
    pub(super) async fn check_dns_token(&mut self) -> Rights {
        if !self.explainer.config.listen.dns.is_empty() {
            match self.dns_rights().await {
                Ok(rights) => return rights,
                Err(refusal) if refusal.is_denial() => self.inquiry.report_unknown_dns_token(),
                Err(refusal) => self
                    .inquiry
                    .could_not_ask(format!("the permissions of the DNS token: {refusal}")),
            }
        }
        Rights::UNRESTRICTED
    }

    async fn dns_rights(&self) -> Result<Rights, Refusal> {
        self.explainer
            .subscriptions
            .rights(&self.dns_requester())
            .await
    }

    pub(super) async fn dns(&mut self, name: String) -> Result<Conclusion, ApiError> {
        let rule = || {
            ApiError::bad_request(format!(
                "the name {} must have labels of 1 to 63 bytes, and at most 253 bytes",
                quote(&name)
            ))
        };
        let (parsed, mut settings) = (
            OwnedName::parse(&name).ok_or_else(rule)?,
            self.explainer.dns.settings(),
        );
        if self.explainer.config.listen.dns.is_empty() {
            return Ok(settled(
                name,
                Severity::Critical,
                "dns-disabled",
                "does not resolve: DNS is disabled on this agent.".to_owned(),
            ));
        }
        if let DnsTarget::Datacenter(dc) = target_of(parsed.as_name(), &settings) {
            let known = self.explainer.backend.datacenters().await?;
            let Some(other) = Datacenter::parse(&dc).ok().filter(|_| known.contains(&dc)) else {
                let is_unjoined = self.explainer.backend.is_wan_join_failing();
                return Ok(Box::new(move |inquiry| {
                    if is_unjoined {
                        inquiry.explain_unjoined_datacenter(&name, &dc);
                    } else {
                        inquiry.explain_unknown_datacenter(&name, &dc, &known);
                    }
                }));
            };
            (settings.datacenter, self.dc) = (other, Some(dc));
            self.inquiry.members.clear();
            self.inquiry.prefer = None;
        }
        let target = target_of(parsed.as_name(), &settings);
        match target {
            DnsTarget::Settled(_, "recursed", _)
                if !self.is_quick
                    && let Some(probe) = self
                        .explainer
                        .probe_dns(&name, &ADDRESS_TYPES, Transport::Udp)
                        .boxed()
                        .await =>
            {
                return Ok(Box::new(move |inquiry| {
                    inquiry.explain_recursed_name(&name, &probe)
                }));
            }
            DnsTarget::Settled(severity, code, outcome) => {
                return Ok(settled(name, severity, code, outcome));
            }
            DnsTarget::Service(ref service, ..) => self.require(Resource::Service, service)?,
            DnsTarget::Node(ref node) => self.require(Resource::Node, node)?,
            DnsTarget::PreparedQuery(_) | DnsTarget::Reverse(_) | DnsTarget::Datacenter(_) => {}
        }
        let rights = match self.dns_rights().await {
            Ok(rights) => rights,
            Err(refusal) if refusal.is_denial() => {
                return Ok(settled(
                    name,
                    Severity::Critical,
                    "dns-token",
                    "gets SERVFAIL: the agent's DNS token is unknown or expired.".to_owned(),
                ));
            }
            Err(refusal) => {
                self.inquiry
                    .could_not_ask(format!("the permissions of the DNS token: {refusal}"));
                return Ok(undecided(name));
            }
        };
        let is_probed =
            !self.is_quick && matches!(target, DnsTarget::Service(..) | DnsTarget::Node(_));
        let is_service = matches!(target, DnsTarget::Service(..));
        let Some(conclusion) = self.look_up(name.clone(), target, rights).await else {
            return Ok(undecided(name));
        };
        let config = self.explainer.reloaded.load();
        let is_too_old = |millis| {
            !config.dns.use_cache
                && (!config.dns.allow_stale
                    || u128::from(millis) > config.dns.max_stale.as_millis())
        };
        if self.inquiry.diagnosis.stale_millis.is_some_and(is_too_old) {
            let outcome = "gets SERVFAIL: there is no leader, and allow_stale or max_stale in dns_config forbids a stale answer.";
            return Ok(settled(
                name,
                Severity::Critical,
                "too-stale",
                outcome.to_owned(),
            ));
        }

        let conclusion: Conclusion = if is_probed
            && is_service
            && let Some(counts) = self.explainer.probe_srv(&name).boxed().await
        {
            Box::new(move |inquiry| {
                inquiry.report_omitted(counts);
                conclusion(inquiry);
            })
        } else {
            conclusion
        };

        // The names of RFC 2782 and DNS-SD have no address records.
        if !is_probed || name.split('.').any(|label| label.starts_with('_')) {
            return Ok(conclusion);
        }
        let probe = |transport| {
            self.explainer
                .probe_dns(&name, &ADDRESS_TYPES, transport)
                .boxed()
        };
        let probes = tokio::join!(biased; probe(Transport::Udp), probe(Transport::Tcp));
        let has_recursors = self.explainer.has_recursors();

        Ok(Box::new(move |inquiry| {
            conclusion(inquiry);
            if let (Some(udp), Some(tcp)) = probes {
                inquiry.judge_lookup(&name, &udp, has_recursors);
                if udp.has_records() {
                    inquiry.judge_lookup_over_tcp(&name, &tcp);
                }
            }
        }))
    }

    async fn look_up(
        &mut self,
        name: String,
        target: DnsTarget,
        rights: Rights,
    ) -> Option<Conclusion> {
        Some(match target {
            DnsTarget::Service(service, tag, label) => {
                let mut evidence = self
                    .service_evidence(&service, tag.into_iter().collect(), rights)
                    .await?;
                if let Some(label) = label {
                    self.inquiry.prefer = None;
                    evidence
                        .instances
                        .retain(|instance| has_label(instance, &label));
                    if evidence.instances.is_empty() {
                        let outcome = format!(
                            "does not resolve: the catalog shows no instance {label} of {service}."
                        );
                        return Some(settled(name, Severity::Critical, "not-registered", outcome));
                    }
                }
                Box::new(move |inquiry| inquiry.explain_service_name(&name, &evidence))
            }
            DnsTarget::Node(node) => {
                let query = Query::CatalogNode {
                    node: node.clone(),
                    choice: RowFilter::default(),
                };
                let Rows::NodeServices(found) = self.read("the catalog", query).await? else {
                    return None;
                };
                let others = if found.is_none() {
                    self.node_names().await
                } else {
                    Vec::new()
                };
                Box::new(move |inquiry| {
                    inquiry.explain_node_name(
                        &name,
                        &node,
                        found.as_ref().map(|found| &*found.node),
                        &others,
                        &rights,
                    )
                })
            }
            DnsTarget::Reverse(address) => {
                let found = match self
                    .read("the catalog", Query::AtAddress { address })
                    .await?
                {
                    Rows::Nodes(nodes) => nodes
                        .first()
                        .map(|node| (Resource::Node, node.spec.name.to_string())),
                    Rows::Instances(instances) => instances
                        .first()
                        .map(|one| (Resource::Service, one.service.name().to_string())),
                    _ => None,
                };
                Box::new(move |inquiry| {
                    inquiry.explain_reverse_name(
                        &name,
                        address,
                        found.as_ref().map(|(kind, owner)| (*kind, owner.as_str())),
                        &rights,
                    )
                })
            }
            DnsTarget::PreparedQuery(query) => return self.prepared_query(name, query).await,
            DnsTarget::Datacenter(_) | DnsTarget::Settled(..) => return None,
        })
    }

    /// A prepared query may have a token of its own, so only executing it shows what DNS gets.
    async fn prepared_query(&mut self, name: String, query: String) -> Option<Conclusion> {
        let execute = Query::ExecutePrepared {
            name: query.clone(),
            execution: Execution::default(),
        };
        let Rows::Executed(executed) = self.read("the prepared query", execute.clone()).await?
        else {
            return None;
        };
        let (mut in_dns, mut others) = (0, Vec::new());
        if let Ok(visible) = &executed {
            let Rows::Executed(of_dns) = self
                .read_as(
                    self.dns_requester(),
                    "the prepared query, with the DNS token",
                    execute,
                )
                .await?
            else {
                return None;
            };
            if visible.instances.is_empty()
                && of_dns.as_ref().is_ok_and(|result| result.wants_failover())
            {
                let options = ReadOptions {
                    mode: self.mode.clone()?.ok()?,
                    dc: self.dc.clone(),
                    requester: self.dns_requester(),
                    ..ReadOptions::default()
                };
                let found = self
                    .explainer
                    .backend
                    .fail_over(query.clone(), Execution::default(), options)
                    .await;
                let found = found
                    .map_err(|why| self.inquiry.could_not_ask(format!("the failover: {why}")))
                    .ok()?;
                if let Some(dc) = found.datacenter.filter(|_| !found.instances.is_empty()) {
                    return Some(settled(
                        name,
                        Severity::Warning,
                        "failover",
                        format!("resolves to instances in {dc}, by failover."),
                    ));
                } else if found.silent > 0 {
                    self.inquiry.could_not_ask(format!(
                        "{} of the failover's datacenters: no response",
                        found.silent
                    ));
                }
            }
            let places: BTreeSet<_> = of_dns
                .iter()
                .flat_map(|all| all.instances.iter())
                .map(|one| (one.service.node(), one.service.id()))
                .collect();
            in_dns = visible
                .instances
                .iter()
                .filter(|one| places.contains(&(one.service.node(), one.service.id())))
                .count();
        } else if let Some(Rows::PreparedQueries(all)) = self
            .read("the prepared queries", Query::PreparedQueries { id: None })
            .await
        {
            others = all.iter().map(|one| one.spec.name.clone()).collect();
        }

        let mut service = None;
        if let Some(empty) = executed.as_ref().ok().filter(|it| it.instances.is_empty())
            && self
                .require(Resource::Service, &empty.query.service)
                .is_ok()
        {
            let required = empty.query.tags.iter().filter(|tag| !tag.starts_with('!'));
            let tags = required.cloned().collect();
            service = self
                .service_evidence(&empty.query.service, tags, Rights::UNRESTRICTED)
                .await;
        }

        Some(Box::new(move |inquiry| {
            if let Some(service) = &service {
                inquiry.explain_service(service);
            }
            inquiry.explain_query_name(
                &name,
                &query,
                executed.as_deref().map(|result| (result, in_dns)),
                &others,
            )
        }))
    }
}
