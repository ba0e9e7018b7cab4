//! One round of hedged requests for a certificate.
//!
//! A server that has lost power closes no connection, and looks like one that waits for a leader. An agent whose
//! certificate has expired serves nothing meanwhile. So it tries the next server without giving up on the first, which
//! is safe because an enrollment with the same key is idempotent.

use futures_util::future::select_all;
use muster_model::simulation::if_planted;
use muster_runtime::{Elapsed, Runtime, timeout};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

/// It doubles with each hedged request, so that a fleet does not multiply the load on servers that are only slow.
const INITIAL_HEDGE_DELAY: Duration = Duration::from_secs(2);

/// Tries `servers` in order, until `decide` breaks on a response or all have failed. After the last server, hedged
/// requests start over, because a silent server may have restarted.
pub(super) async fn first_decision<R: Runtime, F: Future, T>(
    servers: &[SocketAddr],
    request: impl Fn(SocketAddr) -> F,
    mut decide: impl FnMut(F::Output) -> ControlFlow<T>,
) -> Option<T> {
    let mut delay = INITIAL_HEDGE_DELAY;
    if_planted!("unhedged-enrollment" => delay = Duration::from_secs(3_600));

    let mut in_flight = vec![Box::pin(request(*servers.first()?))];
    let mut sent = 1;

    while !in_flight.is_empty() {
        let first = timeout::<R, _>(delay, select_all(&mut in_flight)).await;

        match first.map(|(response, position, _)| (response, position)) {
            Ok((response, position)) => {
                drop(in_flight.remove(position));
                if let ControlFlow::Break(decision) = decide(response) {
                    return Some(decision);
                }
                if sent >= servers.len() {
                    continue;
                }
            }
            Err(Elapsed) => delay *= 2,
        }

        in_flight.push(Box::pin(request(servers[sent % servers.len()])));
        sent += 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::first_decision;
    use muster_runtime::tokio::{Tokio, virtual_time};
    use muster_runtime::{Runtime, sleep};
    use std::cell::RefCell;
    use std::net::SocketAddr;
    use std::ops::ControlFlow::{self, Break, Continue};
    use std::time::Duration;

    const REFUSED: (u64, ControlFlow<()>) = (0, Continue(()));
    const SILENT: (u64, ControlFlow<()>) = (24, Continue(()));
    const ISSUED: (u64, ControlFlow<()>) = (0, Break(()));

    /// The nth request gets the nth response, after its seconds. Returns the second and the server of each request,
    /// and the second of the decision.
    fn round(servers: u16, responses: &[(u64, ControlFlow<()>)]) -> (Vec<(u64, u16)>, Option<u64>) {
        virtual_time::block_on(async {
            let servers = (1..=servers).map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let began = Tokio::now();
            let second = || Tokio::now().since(began).as_secs();

            let sent = RefCell::new(Vec::new());
            let request = |server: SocketAddr| {
                let (takes, response) = responses[sent.borrow().len()];
                sent.borrow_mut().push((second(), server.port()));
                async move {
                    sleep::<Tokio>(Duration::from_secs(takes)).await;
                    response
                }
            };

            let decided =
                first_decision::<Tokio, _, _>(&Vec::from_iter(servers), request, |it| it).await;
            (sent.take(), decided.map(|()| second()))
        })
    }

    #[test]
    fn servers_that_respond_are_tried_once_each() {
        assert_eq!(round(0, &[]), (vec![], None));
        assert_eq!(round(3, &[ISSUED]), (vec![(0, 1)], Some(0)));
        assert_eq!(round(2, &[REFUSED; 2]), (vec![(0, 1), (0, 2)], None));
    }

    #[test]
    fn a_silent_server_costs_two_seconds() {
        let sent = vec![(0, 1), (2, 2), (2, 3)];
        assert_eq!(round(3, &[SILENT, REFUSED, ISSUED]), (sent, Some(2)));
        assert_eq!(round(1, &[SILENT, ISSUED]), (vec![(0, 1), (2, 1)], Some(2)));
    }

    #[test]
    fn a_slow_server_is_not_abandoned() {
        let responses = [(5, Break(())), SILENT];
        assert_eq!(round(2, &responses), (vec![(0, 1), (2, 2)], Some(5)));
    }

    #[test]
    fn a_round_ends_although_all_servers_are_silent() {
        let sent = vec![(0, 1), (2, 2), (6, 1), (14, 2)];
        assert_eq!(round(2, &[SILENT; 4]), (sent, None));
    }
}
