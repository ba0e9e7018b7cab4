//! Agents find each other through a cloud API that lists one server on each page, throttles, fails and truncates.
//!
//! A server is listed only while it runs, so the first one finds only itself.

use super::is_one_cluster;
use crate::harness::script::{configure, plan, respond_once, until};
use crate::harness::{Cluster, Findings, RealAgent};
use muster_runtime::{Runtime, TcpListener};
use serde_json::{Value, json};
use sim_record::{Crash, HostId, Prng, SUPERVISOR};
use sim_world::runtime::{KernelWait, Sim};
use std::io;
use std::time::Duration;

const HOSTS: [HostId; 6] = [
    HostId(1),
    HostId(2),
    HostId(3),
    HostId(11),
    HostId(12),
    HostId(13),
];
const SERVERS: &[HostId] = HOSTS.split_at(3).0;
const TIMEOUT: Duration = Duration::from_secs(180);
/// `SERVICES` stands for the endpoints of the metadata and token services.
const ENTRIES: [&str; 9] = [
    "k8s kubeconfig=/kubeconfig label_selector=server",
    "aws tag_key=role tag_value=server SERVICES",
    "aws service=ecs tag_key=role tag_value=server region=r access_key_id=a secret_access_key=secret SERVICES",
    "gce tag_value=server SERVICES",
    "azure tag_name=role tag_value=server tenant_id=t client_id=c secret_access_key=secret subscription_id=s SERVICES",
    "azure resource_group=g vm_scale_set=v SERVICES",
    "digitalocean tag_name=server api_token=secret",
    "linode tag_name=server api_token=secret",
    "hcloud label_selector=server api_token=secret",
];
const KUBECONFIG: &str = "current-context: a
contexts: [{name: a, context: {cluster: b, user: c}}]
clusters: [{name: b, cluster: {server: 'URL'}}]
users: [{name: c, user: {token: secret}}]";

/// Starts the agents at drawn times, each with a drawn provider.
pub async fn auto_join() -> Findings {
    let plan = plan(SERVERS, &HOSTS[SERVERS.len()..], &[]);
    let (mut rng, url) = (
        Prng::new(plan.seed, "auto-join", 0),
        format!("http://{}", SUPERVISOR.addr(80)),
    );
    for host in HOSTS {
        let entry = rng.pick(&ENTRIES).replace(
            "SERVICES",
            &format!("metadata_endpoint={url} token_endpoint={url}"),
        );
        configure(
            host,
            "retry_join",
            json!([format!("provider={entry} endpoint={url}")]),
        );
    }
    sim_world::with(|w| {
        w.files
            .insert("/kubeconfig".into(), KUBECONFIG.replace("URL", &url).into())
    });
    let cluster = Cluster::<RealAgent>::start(&plan);
    let form = async {
        HOSTS
            .into_iter()
            .for_each(|host| cluster.nodes.crash(host, Crash::Process));
        let mut waiting = HOSTS.to_vec();
        while !waiting.is_empty() {
            KernelWait::after(crate::harness::script::pause(&mut rng)).await;
            cluster
                .nodes
                .restart(waiting.swap_remove(rng.below(waiting.len() as u64) as usize));
        }
        let sizes = || {
            HOSTS.map(|host| {
                cluster
                    .agent(host)
                    .map_or(0, |agent| agent.0.lan().members().len())
            })
        };
        let has_formed = until(TIMEOUT, || {
            sizes() == [HOSTS.len(); 6] && is_one_cluster(&cluster, SERVERS)
        })
        .await;
        if has_formed {
            Ok(1)
        } else {
            Err(format!(
                "no cluster of all within {TIMEOUT:?}: the agents know {:?} members",
                sizes()
            ))
        }
    };
    let ending = tokio::select! {
        biased;
        Err(error) = serve(&cluster, Prng::new(plan.seed, "auto-join", 1)) => Err(error.to_string()),
        formed = form => formed,
    };
    Findings::of_script("Y2-auto-join-forms", ending)
}

async fn serve(cluster: &Cluster<RealAgent>, mut rng: Prng) -> io::Result<()> {
    let listener = Sim::tcp_listen(SUPERVISOR.addr(80)).await?;
    loop {
        let stream = listener.accept().await?.0;
        let running: Vec<_> = SERVERS
            .iter()
            .map(|host| cluster.agent(*host).map(|_| host.ip().to_string()))
            .collect();
        let (status, missing) = if rng.chance(150_000) {
            *rng.pick(&[(429, 0), (503, 0), (403, 0), (200, 1)])
        } else {
            (200, 0)
        };
        respond_once(stream, status, missing, move |request| {
            if status == 200 {
                respond(request, &running)
            } else {
                json!({"message": "drawn"})
            }
        });
    }
}

/// Page N has the Nth server, if that runs.
fn respond(request: &str, running: &[Option<String>]) -> Value {
    let number = |marker: &str| {
        request
            .split_once(marker)?
            .1
            .get(..1)?
            .parse::<usize>()
            .ok()
    };
    let page = ["&page=", "cursor-", "linode/instances/"]
        .into_iter()
        .find_map(number)
        .unwrap_or(1);
    let (ip, next) = (
        &running[page - 1],
        Some(page + 1).filter(|next| *next <= running.len()),
    );
    let (cursor, link) = (
        next.map(|next| format!("cursor-{next}")),
        next.map(|next| {
            format!(
                "http://{}/networkInterfaces?a=b&page={next}",
                SUPERVISOR.addr(80)
            )
        }),
    );
    let rows = |row: Value| Vec::from_iter(ip.as_ref().map(|_| row));
    let element = |path: &str, text: &Option<String>| {
        text.clone().map(|text| {
            path.rsplit('/')
                .fold(text, |inner, tag| format!("<{tag}>{inner}</{tag}>"))
        })
    };
    let instances = [
        element("reservationSet/item/instancesSet/item/privateIpAddress", ip),
        element("nextToken", &cursor),
    ]
    .into_iter()
    .flatten()
    .collect();
    let task = json!({"desiredStatus": "RUNNING", "tags": [{"key": "role", "value": "server"}],
        "attachments": [{"details": [{"name": "privateIPv4Address", "value": ip}]}]});
    let machine = json!({"tags": {"items": ["server"]}, "networkInterfaces": [{"networkIP": ip}]});
    let interface = json!({"tags": {"role": "server"}, "properties": {"ipConfigurations": [{"properties": {"privateIPAddress": ip}}]}});
    let droplet = json!({"networks": {"v4": [{"type": "private", "ip_address": ip}]}});
    let responses = [
        (
            "DescribeInstances",
            json!(element("DescribeInstancesResponse", &Some(instances))),
        ),
        (
            ".ListClusters",
            json!({"clusterArns": ["cursor-1", "cursor-2", "cursor-3"]}),
        ),
        (".ListTasks", json!({"taskArns": rows(json!("task"))})),
        (".DescribeTasks", json!({"tasks": rows(task)})),
        (
            "/aggregated/instances",
            json!({"items": {"zones/a": {"instances": rows(machine)}}, "nextPageToken": cursor}),
        ),
        (
            "/networkInterfaces",
            json!({"value": rows(interface), "nextLink": link}),
        ),
        (
            "/pods?",
            json!({"items": rows(json!({"status": {"phase": "Running", "podIP": ip}})), "metadata": {"continue": cursor}}),
        ),
        (
            "/droplets",
            json!({"droplets": rows(droplet), "links": {"pages": {"next": link}}}),
        ),
        (
            "/ips ",
            json!({"ipv4": {"private": rows(json!({"address": ip}))}}),
        ),
        (
            "/linode/instances",
            json!({"data": rows(json!({"id": page})), "page": page, "pages": running.len()}),
        ),
        ("/servers?name=", json!({"servers": []})),
        (
            "/servers",
            json!({"servers": rows(json!({"private_net": [{"ip": ip}]})), "meta": {"pagination": {"next_page": next}}}),
        ),
        ("/latest/api/token ", json!("session")),
        ("/security-credentials/ ", json!("role")),
        ("/project-id ", json!("project")),
    ];
    let credentials = json!({"region": "r", "subscriptionId": "s", "access_token": "secret", "AccessKeyId": "a", "SecretAccessKey": "secret", "Token": "secret"});
    responses
        .into_iter()
        .find(|(part, _)| request.contains(part))
        .map_or(credentials, |(_, response)| response)
}
