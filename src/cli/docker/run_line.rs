//! `docker run-line`, and the image's `cmd:run`: the line that starts an agent's container.
//!
//! It is meant for `$(...)`, so an error prints nothing to standard output: nothing is run then.

use super::placement::Placement;
use super::{bridge, quote};
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::client::CommandEnvironment;
use crate::report::{CommandResult, Report};
use std::net::IpAddr;

pub(crate) const FLAGS: &[FlagSpec] = &[value(
    "bridge",
    "ip",
    "Docker bridge address, to which containers send DNS queries.",
)
.or("detected")];

/// Exit code for invalid arguments.
const REFUSED: u8 = 2;

/// The number of servers if `EXPECT` is not set.
const SERVERS: &str = "3";

/// The published ports. Nothing listens on 8400; it is kept so that the printed line stays comparable.
const PORTS: [&str; 7] = [
    "8300:8300",
    "8301:8301",
    "8301:8301/udp",
    "8302:8302",
    "8302:8302/udp",
    "8400:8400",
    "8500:8500",
];
const LEGACY_PORT: &str = "8400:8400";

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let bridge = match call
        .args
        .value("bridge")
        .map(|text| text.trim_matches(['[', ']']).parse())
    {
        None => None,
        Some(Ok(bridge)) => Some(bridge),
        Some(Err(_)) => return Ok(refused("-bridge must be an ip address")),
    };
    Ok(report(&call.args.words, bridge, call.env))
}

/// The line for `words`: a placement, and arguments for `docker run`.
pub(super) fn report(
    words: &[String],
    bridge: Option<IpAddr>,
    env: &dyn CommandEnvironment,
) -> Report {
    let find = || bridge.map_or_else(bridge::find, Ok);
    line(words, find, env).map_or_else(refused, Report::line)
}

fn refused(why: impl std::fmt::Display) -> Report {
    Report {
        code: REFUSED,
        ..Report::failed(why)
    }
}

fn line(
    words: &[String],
    bridge: impl FnOnce() -> Result<IpAddr, String>,
    env: &dyn CommandEnvironment,
) -> Result<String, String> {
    let (placement, arguments) = words
        .split_first()
        .ok_or("Give ADVERTISE[::JOIN[::client]], then arguments for docker run")?;
    let placement = Placement::parse(placement)?;
    let (of_agent, arguments) = agent_flags(arguments);
    let is_legacy = env.var("MUSTER_LEGACY").as_deref() == Some("1");
    let published = |ip: IpAddr, port: &str| match ip {
        IpAddr::V4(ip) => format!("{ip}:{port}"),
        IpAddr::V6(ip) => format!("[{ip}]:{port}"),
    };
    let bridge = bridge()?;
    let ports = PORTS
        .iter()
        .filter(|port| is_legacy || **port != LEGACY_PORT);
    // A secure agent serves plain HTTP only inside its container.
    let ports = ports.map(|port| {
        published(
            placement.advertise,
            if *port == "8500:8500" && !of_agent.is_empty() {
                "8501:8501"
            } else {
                port
            },
        )
    });
    let ports = ports.chain(["53:53", "53:53/udp"].map(|port| published(bridge, port)));
    let mut rest: Vec<String> = ports.flat_map(|port| ["-p".to_owned(), port]).collect();
    // Docker refuses a restart policy beside `--rm`.
    if !arguments
        .iter()
        .any(|word| matches!(word.split('=').next(), Some("--rm" | "--restart")))
    {
        rest.push("--restart=unless-stopped".to_owned());
    }
    rest.extend(arguments);
    rest.push(
        env.var("MUSTER_IMAGE")
            .unwrap_or_else(|| "muster".to_owned()),
    );
    // A client agent leaves when it stops. Without `-rejoin` it would then forget all members but JOIN.
    rest.push(
        if placement.is_client {
            "-rejoin"
        } else {
            "-server"
        }
        .to_owned(),
    );
    rest.extend(["-advertise".to_owned(), placement.advertise.to_string()]);
    rest.extend(match placement.join {
        Some(join) => ["-retry-join".to_owned(), join],
        None => ["-bootstrap-expect".to_owned(), servers(env)?],
    });
    rest.extend(of_agent);
    let quoted = rest.iter().map(|word| {
        quote::for_eval(word).ok_or_else(|| {
            format!("{word:?} has a tab or the end of a line in it, which the shell would lose")
        })
    });
    // The name is left for the host's shell to expand. Not every shell sets `HOSTNAME`.
    Ok(format!(
        "eval docker run --name consul -h ${{HOSTNAME:-$(uname -n)}} {}",
        quoted.collect::<Result<Vec<_>, _>>()?.join(" ")
    ))
}

/// Separates `-secure` and `-join-token` from the arguments for `docker run`.
fn agent_flags(words: &[String]) -> (Vec<String>, Vec<String>) {
    let mut is_value = false;
    words.iter().cloned().partition(|word| {
        let name = word
            .strip_prefix('-')
            .unwrap_or_default()
            .trim_start_matches('-');
        std::mem::replace(&mut is_value, name == "join-token")
            || matches!(name, "secure" | "join-token")
            || name.starts_with("join-token=")
    })
}

fn servers(env: &dyn CommandEnvironment) -> Result<String, String> {
    let text = env.var("EXPECT").unwrap_or_else(|| SERVERS.to_owned());
    let number = text.parse::<u8>().ok().filter(|number| *number > 0);
    number
        .map(|number| number.to_string())
        .ok_or_else(|| format!("EXPECT {text:?} must be the number of servers, 1 to 255"))
}
