//! A process that holds light agents. It reads commands on its standard input, and answers each with one line.

use crate::{INSTANCES, SHARED};
use muster_assembly::LightAgent;
use muster_config::{ConfigSource, Host, SourceFormat, Sources, load};
use muster_gossip::{Doubt, Member, MemberStatus, Profile, Tags, Versions};
use muster_model::NodeName;
use muster_query::{HealthFilter, Query, RowFilter};
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// What all agents of this process have seen.
#[derive(Default)]
struct Observations {
    /// How many agents see each number of instances of the shared service.
    shared_sizes: [AtomicUsize; 32],
    /// The views of other services that have all their instances.
    complete_views: AtomicUsize,
    /// How often such a view has lost one again.
    hidden: AtomicUsize,
    failed_reads: AtomicUsize,
}

/// `arguments` are the first and the last agent's number, the fleet's size, a directory, and the servers as JSON.
pub fn hold(arguments: &[String]) {
    let [first, end, fleet] = [0, 1, 2].map(|at| arguments[at].parse().expect("a number"));
    let servers: Vec<Value> = serde_json::from_str(&arguments[4]).expect("a list of members");
    let servers = Vec::from_iter(servers.iter().map(member));

    crate::agent::raise_open_files();

    // Real agents have hosts of their own. Here thousands would starve the servers, until those lose their leader.
    rustix::process::nice(10).expect("a lower priority");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let seen = Arc::new(Observations::default());
    let agents = runtime.block_on(start(first..end, fleet, &arguments[3], &servers, &seen));

    for line in std::io::stdin().lines().map_while(Result::ok) {
        let _context = runtime.enter();
        let count = match line.split_once(' ').unwrap_or((&line, "")) {
            ("shared", size) => {
                seen.shared_sizes[size.parse::<usize>().expect("a size")].load(Relaxed)
            }
            ("complete", _) => seen.complete_views.load(Relaxed),
            ("hidden", _) => seen.hidden.load(Relaxed),
            ("failed", _) => seen.failed_reads.load(Relaxed),
            ("synced", _) => agents.iter().filter(|agent| is_synced(agent)).count(),
            ("notice", _) => {
                agents.iter().for_each(|agent| agent.notice_server());
                0
            }
            _ => panic!("unknown command {line:?}"),
        };
        println!("{count}");
    }
    std::process::exit(0);
}

fn is_synced(agent: &LightAgent) -> bool {
    let status = agent.sync_status();
    status.full > 0 && status.waiting + status.under_way + status.refused == 0
}

fn member(listed: &Value) -> Member {
    let text = |field: &str| listed[field].as_str().expect("a member's field");
    let tags = serde_json::from_value(listed["Tags"].clone()).expect("a member's tags");

    let profile = Profile {
        name: NodeName::parse(text("Name")).expect("a name"),
        addr: format!("{}:{}", text("Addr"), listed["Port"])
            .parse()
            .expect("an address"),
        tags: Tags::parse(tags).expect("tags"),
        versions: Versions::OURS,
    };
    Member {
        profile: profile.into(),
        status: MemberStatus::Alive,
        doubt: Doubt::Trusted,
        incarnation: 0,
    }
}

async fn start(
    numbers: Range<usize>,
    fleet: usize,
    folder: &str,
    servers: &[Member],
    seen: &Arc<Observations>,
) -> Vec<Arc<LightAgent>> {
    let mut agents = Vec::new();

    for number in numbers {
        // Every service has its instances on neighbouring agents.
        let service = |offset: usize| format!("service-{}", (number + offset) % fleet);
        let services = (0..INSTANCES).map(|offset| {
            json!({"name": service(offset), "port": 8000 + offset, "check": {"ttl": "24h", "status": "passing"}})
        });
        let settings = json!({
            "node_name": format!("agent-{number}"),
            "bind_addr": format!("127.231.{}.{}", number / 250, number % 250 + 1),
            "data_dir": format!("{folder}/{number}"),
            "services": Vec::from_iter(services),
        });
        let file = ConfigSource {
            name: "fleet.json".to_owned(),
            format: SourceFormat::Json,
            text: settings.to_string(),
        };
        let sources = Sources {
            files: vec![file],
            ..Sources::default()
        };
        let config = load(&sources, &Host::default()).expect("a valid configuration");

        let agent = LightAgent::start(config, servers, fleet).await;
        let agent = Arc::new(agent.expect("the agent starts"));
        for service in [SHARED.to_owned(), service(fleet / 3), service(fleet / 2)] {
            tokio::spawn(watch(agent.clone(), service, seen.clone()));
        }
        agents.push(agent);
    }
    agents
}

async fn watch(agent: Arc<LightAgent>, service: String, seen: Arc<Observations>) {
    let is_shared = service == SHARED;
    let choice = RowFilter {
        health: HealthFilter::Passing,
        ..RowFilter::default()
    };
    let query = Query::HealthService { service, choice };
    let mut index = 0;
    let mut size = None;

    loop {
        let Ok(answer) = agent.watch(&query, index).await else {
            seen.failed_reads.fetch_add(1, Relaxed);
            tokio::time::sleep(Duration::from_secs(1)).await;
            continue;
        };
        index = answer.marks.index;

        let now = answer.rows.count();
        let before = size.replace(now);
        if is_shared {
            seen.shared_sizes[now].fetch_add(1, Relaxed);
            before.inspect(|before| _ = seen.shared_sizes[*before].fetch_sub(1, Relaxed));
        } else if now == INSTANCES && before != Some(INSTANCES) {
            seen.complete_views.fetch_add(1, Relaxed);
        } else if now < INSTANCES && before == Some(INSTANCES) {
            seen.complete_views.fetch_sub(1, Relaxed);
            seen.hidden.fetch_add(1, Relaxed);
        }
    }
}
