//! `kubernetes sync`: mirrors the Services of a Kubernetes cluster into the catalog. Its flags have consul-k8s's names.

use super::args::{Args, FlagSpec, switch, value};
use super::call::{Action, CliCommand, Invocation};
use super::client::CLIENT_FLAGS;
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::supervise::Notices;
use super::table::{header, table};
use muster_agent::support::logging::log_to_stderr;
use muster_kubernetes::rules::{ChangeKind, NodePortAddress, PlannedChange, SyncEnd, SyncOptions};
use muster_kubernetes::{KubernetesSync, kube_access};
use muster_model::{NodeName, duration, is_dns_label};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) const COMMANDS: &[CliCommand] = &[CliCommand {
    name: "kubernetes sync",
    arguments: "",
    about: "Mirrors the Services of a Kubernetes cluster into the catalog.",
    example: "-add-k8s-namespace-suffix -deny-k8s-namespace=kube-system -dry-run",
    flags: || [FLAGS, CLIENT_FLAGS].concat(),
    action: Action::Report(run),
}];

const FLAGS: &[FlagSpec] = &[
    switch(
        "add-k8s-namespace-suffix",
        "End the name of each service with -NAMESPACE.",
    ),
    value(
        "allow-k8s-namespace",
        "name",
        "Sync this namespace; * is all. May be repeated.",
    )
    .or("*"),
    value(
        "consul-k8s-tag",
        "tag",
        "Tag of the synced instances. Only those that have it are removed.",
    )
    .or("k8s"),
    value(
        "consul-node-name",
        "name",
        "Node of the synced instances. Each Kubernetes cluster needs its own.",
    )
    .or("k8s-sync"),
    value(
        "consul-service-prefix",
        "string",
        "Begin the name of each service with this.",
    ),
    value(
        "deny-k8s-namespace",
        "name",
        "Never sync this namespace. May be repeated.",
    ),
    switch("dry-run", "Print what would change, and exit."),
    FORMAT,
    switch(
        "k8s-default-sync",
        "Sync the Services that lack the annotation service-sync.",
    )
    .or("true"),
    value("kubeconfig", "file", "Kubeconfig. Env: KUBECONFIG.")
        .or("~/.kube/config, or the pod's service account"),
    value(
        "node-port-sync-type",
        "type",
        "Node address of NodePort instances: ExternalOnly, ExternalFirst or InternalOnly.",
    )
    .or("ExternalOnly"),
    value(
        "resync",
        "duration",
        "Interval of full comparisons, which repair what others have changed in the catalog.",
    )
    .or("5m"),
    value(
        "session-ttl",
        "duration",
        "TTL of the lock that replicas share. It must be at least the servers' session_ttl_min.",
    )
    .or("10s"),
    switch("sync-clusterip-services", "Sync ClusterIP Services.").or("true"),
    switch(
        "sync-lb-services-endpoints",
        "Sync the endpoints of LoadBalancer Services instead of their ingress addresses.",
    ),
    value(
        "take-over",
        "uid",
        "Take the node over from the cluster with this UID, which this one replaces.",
    ),
];

fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    args.no_words()?;
    let format = OutputFormat::of(args)?;
    let options = options_of(args)?;
    let agent = call.client()?.remote(args);
    log_to_stderr();

    let end = Tokio::block_on(async {
        let access = kube_access::<Tokio>(args.value("kubeconfig")).await?;
        let access = access.ok_or(
            "There is no kubeconfig, and this is not a pod: give -kubeconfig or KUBECONFIG",
        )?;
        let mut notices = Notices::take().map_err(|e| format!("Error catching signals: {e}"))?;

        let sync = KubernetesSync {
            options,
            access,
            agent,
        };
        Ok::<_, String>(sync.run(notices.until_end()).await)
    })?;

    match (end, format) {
        (SyncEnd::Stopped, _) if args.is_on("dry-run") => {
            Err("The dry run was interrupted".to_owned())
        }
        (SyncEnd::Stopped, _) => Ok(Report::default()),
        (SyncEnd::Planned(changes), OutputFormat::Json) => Ok(Report::json(&changes)),
        (SyncEnd::Planned(changes), OutputFormat::Pretty) => Ok(Report::text(pretty(&changes))),
        (SyncEnd::Failed(error), _) => Err(format!("Error syncing: {error}")),
    }
}

fn options_of(args: &Args) -> Result<SyncOptions, String> {
    let usual = SyncOptions::default();
    let invalid = |flag: &str, rule: &str| {
        let text = args.value(flag).unwrap_or_default();
        format!("invalid value {text:?} for flag -{flag}: {rule}")
    };

    let node = args.value("consul-node-name").map(NodeName::parse);
    let node = node.transpose();
    let node = node.map_err(|error| invalid("consul-node-name", &error.to_string()))?;

    let tag = args.value("consul-k8s-tag").unwrap_or(&usual.tag);
    if tag.is_empty() {
        return Err(invalid("consul-k8s-tag", "must not be empty"));
    }

    let node_port_address = match args.value("node-port-sync-type") {
        None | Some("ExternalOnly") => NodePortAddress::ExternalOnly,
        Some("ExternalFirst") => NodePortAddress::ExternalFirst,
        Some("InternalOnly") => NodePortAddress::InternalOnly,
        Some(_) => {
            let rule = "must be ExternalOnly, ExternalFirst or InternalOnly";
            return Err(invalid("node-port-sync-type", rule));
        }
    };

    let interval = |flag: &str, usual: Duration| {
        let range = Duration::from_secs(1)..=Duration::from_secs(86_400);
        let given = args.duration(flag)?.unwrap_or(usual);
        if !range.contains(&given) {
            let [min, max] = [*range.start(), *range.end()].map(duration::format);
            return Err(invalid(flag, &format!("must be from {min} to {max}")));
        }
        Ok(given)
    };

    let mut allowed_namespaces = namespaces(args, "allow-k8s-namespace")?;
    if allowed_namespaces.is_empty() {
        allowed_namespaces = usual.allowed_namespaces;
    }

    let is_on_by_default = |flag: &str| args.value(flag) != Some("false");
    let prefix = args.value("consul-service-prefix").unwrap_or_default();
    let host = rustix::system::uname();
    Ok(SyncOptions {
        node: node.unwrap_or(usual.node),
        tag: tag.to_owned(),
        prefix: prefix.to_owned(),
        has_namespace_suffix: args.is_on("add-k8s-namespace-suffix"),
        syncs_by_default: is_on_by_default("k8s-default-sync"),
        syncs_cluster_ip: is_on_by_default("sync-clusterip-services"),
        syncs_load_balancer_endpoints: args.is_on("sync-lb-services-endpoints"),
        node_port_address,
        allowed_namespaces,
        denied_namespaces: namespaces(args, "deny-k8s-namespace")?,
        take_over: args.value("take-over").map(str::to_owned),
        replica: host.nodename().to_string_lossy().into_owned(),
        session_ttl: interval("session-ttl", usual.session_ttl)?,
        resync: interval("resync", usual.resync)?,
        is_dry_run: args.is_on("dry-run"),
    })
}

/// A list such as `a,b` would match no namespace, and so remove all instances.
fn namespaces(args: &Args, flag: &str) -> Result<BTreeSet<String>, String> {
    let checked = |name: &str| {
        let is_name = is_dns_label(name) && !name.contains(|it: char| it.is_ascii_uppercase());
        if !is_name && (name, flag) != ("*", "allow-k8s-namespace") {
            return Err(format!(
                "invalid value {name:?} for flag -{flag}: must be the name of one namespace. Repeat the flag for more"
            ));
        }
        Ok(name.to_owned())
    };
    args.values(flag).map(checked).collect()
}

fn pretty(changes: &[PlannedChange]) -> String {
    if changes.is_empty() {
        return "The catalog is up to date\n".to_owned();
    }

    let kinds = [
        (ChangeKind::Add, "add"),
        (ChangeKind::Update, "update"),
        (ChangeKind::Remove, "remove"),
    ];
    let mut rows = vec![header([
        "Change", "Service", "ID", "Address", "Port", "Fields",
    ])];
    let mut counts = Vec::new();

    for (kind, word) in kinds {
        let own = changes.iter().filter(|it| it.change == kind);
        counts.push(format!("{} to {word}", own.clone().count()));
        rows.extend(own.map(|it| {
            [
                word.to_owned(),
                it.service.clone(),
                it.id.clone(),
                it.address.clone(),
                it.port.to_string(),
                it.fields.join(","),
            ]
        }));
    }
    format!("{}\n{}\n", table(&rows), counts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::{Args, FLAGS, SyncOptions, options_of};

    fn options(line: &str) -> Result<SyncOptions, String> {
        let words = Vec::from_iter(line.split_whitespace().map(str::to_owned));
        options_of(&Args::parse(&words, FLAGS).unwrap())
    }

    #[test]
    fn the_defaults_are_those_of_the_rules() {
        let given = options("").unwrap();
        let replica = given.replica.clone();
        assert_eq!(
            given,
            SyncOptions {
                replica,
                ..SyncOptions::default()
            }
        );

        let given = options("-k8s-default-sync=false -sync-clusterip-services=false").unwrap();
        assert!(!given.syncs_by_default && !given.syncs_cluster_ip);
    }

    #[test]
    fn an_error_names_the_flag_and_its_value() {
        for (flag, value) in [
            ("allow-k8s-namespace", "a,b"),
            ("deny-k8s-namespace", "*"),
            ("consul-k8s-tag", ""),
            ("consul-node-name", ""),
            ("node-port-sync-type", "externalonly"),
            ("resync", "0s"),
            ("session-ttl", "25h"),
        ] {
            let error = options(&format!("-{flag}={value}")).unwrap_err();
            assert!(
                error.contains(&format!("{value:?} for flag -{flag}")),
                "{error}"
            );
        }
    }
}
