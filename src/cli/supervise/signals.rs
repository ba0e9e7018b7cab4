//! Signal handling for commands that supervise another process.

use muster_runtime::tokio::sys::system;
use rustix::process::{Signal, getpid, kill_process};
use std::io;
use tokio::signal::unix::{self, SignalKind, signal};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignalNotice {
    /// Terminate: SIGTERM or SIGINT.
    End(Signal),
    /// Suspend, as after ^Z.
    Pause,
    /// To be forwarded to the supervised command.
    Forward(Signal),
}

/// The installed signal handlers.
pub(crate) struct Notices {
    end: [(unix::Signal, Signal); 2],
    pause: unix::Signal,
    forward: Vec<(unix::Signal, Signal)>,
}

impl Notices {
    /// Completes on a termination signal.
    pub(crate) async fn until_end(&mut self) {
        loop {
            match self.next().await {
                SignalNotice::End(_) => return,
                SignalNotice::Pause => pause(),
                SignalNotice::Forward(_) => {}
            }
        }
    }

    /// Installs the signal handlers.
    pub(crate) fn take() -> io::Result<Notices> {
        let named = |kind: SignalKind, name: Signal| signal(kind).map(|stream| (stream, name));
        let hangup = match system().ignores_hangup() {
            // Keep ignoring it, as under nohup(1), so that the command inherits that.
            true => None,
            false => Some(named(SignalKind::hangup(), Signal::HUP)?),
        };
        let others = [
            named(SignalKind::quit(), Signal::QUIT)?,
            named(SignalKind::user_defined1(), Signal::USR1)?,
            named(SignalKind::user_defined2(), Signal::USR2)?,
            named(SignalKind::window_change(), Signal::WINCH)?,
        ];
        Ok(Notices {
            end: [
                named(SignalKind::terminate(), Signal::TERM)?,
                named(SignalKind::interrupt(), Signal::INT)?,
            ],
            pause: signal(SignalKind::from_raw(Signal::TSTP.as_raw()))?,
            forward: hangup.into_iter().chain(others).collect(),
        })
    }

    pub(crate) async fn next(&mut self) -> SignalNotice {
        let Notices {
            end,
            pause,
            forward,
        } = self;
        tokio::select! {
            biased;
            signal = any(end) => SignalNotice::End(signal),
            _ = pause.recv() => SignalNotice::Pause,
            signal = any(forward) => SignalNotice::Forward(signal),
        }
    }
}

/// Installs handlers for SIGTERM and SIGINT, and completes on the first. For commands that supervise nothing.
pub(crate) fn interruption() -> Result<impl Future<Output = ()> + Send + 'static, String> {
    first_of(vec![Signal::TERM, Signal::INT])
}

/// Like [`interruption`], and also for SIGQUIT and a hangup. For commands that must clean up.
pub(crate) fn termination() -> Result<impl Future<Output = ()> + Send + 'static, String> {
    let names = [Signal::TERM, Signal::INT, Signal::QUIT]
        .into_iter()
        .chain((!system().ignores_hangup()).then_some(Signal::HUP));
    first_of(names.collect())
}

fn first_of(names: Vec<Signal>) -> Result<impl Future<Output = ()> + Send + 'static, String> {
    let caught = names
        .into_iter()
        .map(|name| Ok((signal(SignalKind::from_raw(name.as_raw()))?, name)));
    let mut ends = caught
        .collect::<io::Result<Vec<_>>>()
        .map_err(|e| format!("Error catching signals: {e}"))?;
    Ok(async move { _ = any(&mut ends).await })
}

async fn any(streams: &mut [(unix::Signal, Signal)]) -> Signal {
    std::future::poll_fn(|context| {
        let mut came = streams
            .iter_mut()
            .filter_map(|(stream, name)| stream.poll_recv(context).is_ready().then_some(*name));
        came.next()
            .map_or(std::task::Poll::Pending, std::task::Poll::Ready)
    })
    .await
}

/// Stops this process until it is continued.
pub(crate) fn pause() {
    // Signaling our own process cannot fail.
    let _ = kill_process(getpid(), Signal::STOP);
}
