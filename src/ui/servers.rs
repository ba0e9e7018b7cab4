//! The servers, and changes to their Raft configuration.

use super::visit::{UiCall, Visit, items, string};
use super::widgets::{
    self, button, counted, link, mark, notice, prose, section, table, text, time,
};
use super::{Diversion, Screen, Shown, explain, forms};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_model::{Timestamp, majority};
use serde_json::Value;

/// No topic tells that a server has gone silent, so an open page asks this often, in milliseconds.
const POLL: u64 = 400;

struct ServerRow<'a> {
    id: &'a str,
    name: &'a str,
    address: &'a str,
    role: &'a str,
    version: &'a str,
    is_voter: bool,
    /// Whether another row has its name, with a new ID.
    is_replaced: bool,
    responds: bool,
    lag: Option<u64>,
    since: Option<Timestamp>,
}

pub(super) struct ServerList<'a> {
    /// Empty without `operator:read`.
    rows: Vec<ServerRow<'a>>,
    verdict: &'a str,
    pub findings: &'a [Value],
}

impl<'a> ServerList<'a> {
    /// Only its own agents can ask a datacenter's servers directly. For another, its leader's view must do.
    pub fn read(visit: &Visit<'a>) -> Shown<ServerList<'a>> {
        let path = if visit.is_local() {
            "explain/leader"
        } else {
            "operator/autopilot/health"
        };
        let report = visit.api(UiCall::polled(path, POLL).with("quick", ""))?;
        let newest = items(&report["Servers"])
            .iter()
            .filter_map(|server| server["LastIndex"].as_u64())
            .max();
        let has_leader = items(&report["Servers"])
            .iter()
            .any(|server| server["Role"] == "leader");
        let row = |server: &'a Value| {
            let role = server["Role"].as_str().unwrap_or(match () {
                () if server["Leader"] == true => "leader",
                () if server["Healthy"] != true => "unhealthy",
                () if server["Voter"] == true => "follower",
                () => "non-voter",
            });
            ServerRow {
                id: string(&server["ID"]),
                name: string(&server["Name"]),
                address: string(&server["Address"]),
                role,
                // Autopilot reports the version of Consul that Muster stands in for.
                version: if visit.is_local() {
                    string(&server["Version"])
                } else {
                    ""
                },
                is_voter: server["Voter"] == true,
                is_replaced: server["Replaced"] == true,
                // A server that is cut off from the leader is no help to the quorum, even if this agent reaches it.
                responds: !(matches!(role, "unreachable" | "unhealthy")
                    || role == "leaderless" && has_leader),
                lag: server["Lag"]
                    .as_u64()
                    .or_else(|| Some(newest? - server["LastIndex"].as_u64()?)),
                since: Timestamp::parse_rfc3339(string(&server["LeaderSince"])),
            }
        };
        let rows = items(&report["Servers"]).iter().map(row).collect();
        Ok(ServerList {
            rows,
            verdict: string(&report["Verdict"]),
            findings: items(&report["Findings"]),
        })
    }

    /// The responding servers and all servers, if they are known.
    pub fn counts(&self) -> Option<(usize, u32)> {
        (!self.rows.is_empty()).then(|| {
            (
                self.rows.iter().filter(|row| row.responds).count(),
                self.rows.len() as u32,
            )
        })
    }

    /// Such as "3 of 3 servers, s2 leader since 14:03".
    pub fn summary(&self, visit: &Visit<'_>) -> Markup {
        let leader = self
            .rows
            .iter()
            .filter(|row| row.role == "leader" && visit.outage().is_none())
            .max_by_key(|row| row.since);
        let Some((responding, all)) = self.counts() else {
            return prose(
                self.verdict
                    .split(". ")
                    .next()
                    .unwrap_or("")
                    .trim_end_matches('.'),
            );
        };
        html! {
            (responding) " of " (counted(all, "server")) ", "
            @match leader {
                Some(leader) => { (text(leader.name)) " leader" @if let Some(since) = leader.since { " since " (time(since)) } }
                None => "no leader answers",
            }
        }
    }

    /// The quorum once the server `without` is gone, and whether it is reached.
    fn quorum(&self, without: &str) -> (Markup, bool) {
        let voters = self
            .rows
            .iter()
            .filter(|row| row.is_voter && row.id != without);
        let (all, responding) = (
            voters.clone().count(),
            voters.filter(|row| row.responds).count(),
        );
        let spare = responding.checked_sub(majority(all));
        let (tone, consequence) = match spare {
            None => (
                "critical",
                "That is too few: nothing can be written.".to_owned(),
            ),
            Some(0) => ("warning", "One more failure stops all writes.".to_owned()),
            Some(spare) => (
                "passing",
                format!(
                    "The cluster survives the failure of {}.",
                    counted(spare as u32, "more server")
                ),
            ),
        };
        let sentence = html! {
            b { (counted(all as u32, "voter")) ", a quorum of " (majority(all)) ", " (responding) " responding. " } (consequence)
        };
        (notice(tone, sentence), spare.is_some())
    }
}

pub(super) fn page(visit: &Visit<'_>) -> Shown {
    if let Some(denied) = widgets::denial(visit, Resource::Operator.read(), b"") {
        return Err(Diversion::Failed(denied));
    }
    let servers = ServerList::read(visit)?;
    if let action @ ("transfer" | "remove") = visit.param("do") {
        let Some(server) = servers.rows.iter().find(|row| row.id == visit.param("id")) else {
            return Err(widgets::not_found(
                visit,
                "server",
                visit.param("id"),
                &[],
                html! {},
            ));
        };
        return if action == "transfer" {
            transfer(visit, &servers, server)
        } else {
            remove(visit, &servers, server)
        };
    }
    let mut rows = servers.rows.iter().map(|row| {
        let tone = if row.role == "leaderless" {
            "warning"
        } else if row.responds {
            "passing"
        } else {
            "critical"
        };
        let actions = html! {
            (button("risky", &format!("?do=remove&id={}", row.id), "Remove"))
            @if row.role == "follower" { " " (button("", &format!("?do=transfer&id={}", row.id), "Make leader")) }
        };
        vec![
            html! { (link(&visit.href("nodes", &[row.name]), row.name)) @if row.is_replaced { " " span.tag { "old ID" } } },
            mark(tone, row.role),
            html! { code { (row.address) } },
            html! { @if let Some(lag) = row.lag { (widgets::number(lag)) @if lag == 1 { " entry" } @else { " entries" } } },
            text(row.version),
            actions,
        ]
    });
    let body = html! {
        p #summary { (servers.summary(visit)) "." }
        @if servers.rows.iter().any(|row| row.is_voter) && (visit.outage().is_none() || !servers.quorum("").1) {
            (servers.quorum("").0)
        }
        (table(visit, &["Server", "Role", "Address", "Lag", "Version", "Actions"], servers.rows.len() as u32, &mut rows))
        @if !servers.findings.is_empty() {
            (section("Explanation", html! { ul.feed.card { @for one in servers.findings { (explain::finding(one)) } } }))
        }
    };
    Ok(Screen {
        is_first_hand: visit.is_local(),
        ..Screen::new("Servers", body)
    })
}

fn transfer(visit: &Visit<'_>, servers: &ServerList<'_>, to: &ServerRow<'_>) -> Shown {
    let mut form = forms::submit(
        visit,
        UiCall::new("POST", "operator/raft/transfer-leader").with("id", to.id),
        &visit.here(),
        "done",
    )?;
    form.needs(Resource::Operator.write(), b"");
    let consequences = html! { p { "Writes pause for one election. The voters stay the same:" } (servers.quorum("").0) };
    Ok(forms::confirmation(
        format!("Make {} the leader?", to.name),
        consequences,
        form,
        "primary",
        "Transfer leadership",
    ))
}

fn remove(visit: &Visit<'_>, servers: &ServerList<'_>, server: &ServerRow<'_>) -> Shown {
    let mut form = forms::submit(
        visit,
        UiCall::new("DELETE", "operator/raft/peer").with("id", server.id),
        &visit.here(),
        "done",
    )?;
    form.needs(Resource::Operator.write(), b"");
    let (quorum, is_reached) = servers.quorum(server.id);
    let consequences = html! {
        p { "Without " (text(server.name)) " there remain:" }
        (quorum)
        @if !is_reached { p { "The leader will refuse this. Bring the other servers back, or remove those first." } }
        @else if server.responds {
            p { "It is still running, so the leader will add it again. To retire it, run " code { "muster leave" } " there." }
        }
    };
    Ok(forms::confirmation(
        format!("Remove {} from Raft?", server.name),
        consequences,
        form,
        "danger",
        "Remove peer",
    ))
}
