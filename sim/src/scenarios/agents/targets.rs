//! What checks probe and watches run: programs on the agents' hosts, and an HTTP server with the same results.

use super::{AGENTS, SERVER};
use muster_runtime::{Runtime, TcpListener};
use sim_record::SUPERVISOR;
use sim_world as world;
use sim_world::runtime::{FakeProgram, KernelWait, Sim};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The result of a target that would pass, but only after every check's timeout.
pub(super) const HANGS: usize = 3;

pub(super) async fn start() -> Result<(), String> {
    ["service", "member", "event", "query"]
        .into_iter()
        .for_each(|handler| install(&[handler], 0));
    (0..3).for_each(|target| install(&["probe", &target.to_string()], 0));
    let listener = Sim::tcp_listen(SUPERVISOR.addr(80))
        .await
        .map_err(|error| error.to_string())?;
    drop(Sim::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            drop(Sim::spawn(respond(stream)));
        }
    }));
    Ok(())
}

pub(super) fn install(args: &[&str], result: usize) {
    let takes = Duration::from_millis(if result == HANGS { 1_500 } else { 20 });
    let program = FakeProgram {
        takes,
        exit: (result % HANGS) as i32,
        output: b"done".into(),
    };
    for host in AGENTS {
        world::with(|w| {
            w.host(host).programs.insert(
                args.iter().map(ToString::to_string).collect(),
                program.clone(),
            )
        });
    }
}

async fn respond(mut stream: <Sim as Runtime>::TcpStream) -> Option<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await.ok()? > 0 {}
    let args = [
        "probe".to_owned(),
        char::from(*request.get("GET /".len())?).to_string(),
    ];
    let program = world::with(|w| w.host(SERVER).programs.get(&args[..]).cloned())?;
    KernelWait::after(program.takes).await;
    let status = [200, 429, 500][program.exit as usize];
    stream
        .write_all(
            format!("HTTP/1.1 {status} Status\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                .as_bytes(),
        )
        .await
        .ok()
}
