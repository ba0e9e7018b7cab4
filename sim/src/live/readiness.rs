//! Whether the cluster serves, before the clients begin and after the last fault.

use super::http::LiveConnection;
use super::nemesis::Victims;
use super::{FORMS_WITHIN, LiveProblem, LiveRun, LiveWorkload, RequestError, StatusLine, TICK};
use futures_util::future::join_all;
use muster_checker::{Action, Mode, Verb};
use std::sync::Arc;
use std::time::Instant;
use tokio::time::sleep;

impl LiveRun<'_> {
    /// Probes each permission that the workload needs.
    pub(super) async fn try_out(
        &self,
        connection: &mut LiveConnection,
        key: &Arc<str>,
    ) -> Result<(), RequestError> {
        let api = self.settings.api;
        api.ask(connection, key, Action::Delete).await?;
        api.ask(
            connection,
            key,
            Action::Get {
                mode: Mode::Consistent,
            },
        )
        .await?;
        if self.settings.workload == LiveWorkload::Locks {
            let (created, _) = api
                .ask(
                    connection,
                    key,
                    Action::on_key(key, [Verb::CreateSession(Default::default())]),
                )
                .await?;
            let id = &created.clauses()[0].key;
            api.ask(connection, id, Action::on_key(id, [Verb::DestroySession]))
                .await?;
        }
        Ok(())
    }

    /// The agents that do not serve, with the reasons.
    async fn probe(&self) -> Vec<(usize, String)> {
        let tries = (0..self.endpoints.len()).map(|to| async move {
            // A probe that times out may still take effect during the run, so no client uses its key.
            let key = format!("{}probe", self.settings.prefix).into();
            let mut connection = self.connect(to);

            let failure = self.try_out(&mut connection, &key).await.err()?;
            Some((to, format!("{}: {}", connection.name(), failure.reason)))
        });
        join_all(tries).await.into_iter().flatten().collect()
    }

    /// After the last fault, every server must run, and the cluster must serve.
    pub(super) async fn judge_cluster(
        &self,
        victims: &mut Victims,
        outage: Option<String>,
        injected: Result<(), LiveProblem>,
    ) -> Result<(), LiveProblem> {
        injected?;
        victims.all_run()?;

        let agents = self.endpoints.len();
        let needed = match victims {
            Victims::Own(_) => agents,
            // The user has asked for a fault that this cluster cannot survive.
            Victims::Given { killed, .. } if 2 * *killed >= agents => return Ok(()),
            Victims::Given { .. } => 1,
        };
        if let Some(outage) = outage {
            return Err(LiveProblem::Broken(outage));
        }

        let healed = Instant::now();
        loop {
            let problems = self.probe().await;
            victims.all_run()?;

            if agents - problems.len() >= needed {
                let serving = agents - problems.len();
                self.remark(&format!(
                    "{serving} of {agents} agents serve after the last fault"
                ));
                return Ok(());
            }
            if healed.elapsed() > FORMS_WITHIN {
                let reason = format!(
                    "the cluster does not serve {FORMS_WITHIN:?} after the last fault: {}",
                    problems[0].1
                );
                return Err(LiveProblem::Broken(reason));
            }

            (self.tell)(StatusLine::Progress("waiting for the cluster to serve"));
            sleep(4 * TICK).await;
        }
    }

    /// Waits until every agent of a new cluster serves. In a running cluster, one must serve at once. Returns those
    /// that do.
    pub(super) async fn wait_for_cluster(
        &self,
        victims: &mut Victims,
    ) -> Result<Vec<usize>, String> {
        loop {
            let (failing, problems): (Vec<_>, Vec<_>) = self.probe().await.into_iter().unzip();
            let serving =
                Vec::from_iter((0..self.endpoints.len()).filter(|it| !failing.contains(it)));

            let Victims::Own(servers) = victims else {
                if problems.len() == self.endpoints.len() {
                    let advice = "Check --http, and --etcd if it is etcd. HTTPS may need --ca-file, --client-cert and --client-key. \
                                  --token has to write the keys of --prefix, and for locks sessions.";
                    return Err(format!(
                        "the cluster does not serve:\n  {}\n{advice}",
                        problems.join("\n  ")
                    ));
                }
                problems.iter().for_each(|problem| {
                    self.remark(&format!("going on although one does not serve: {problem}"))
                });
                return Ok(serving);
            };
            servers.all_run()?;
            match problems.first() {
                None => return Ok(serving),
                Some(problem) if self.elapsed() > FORMS_WITHIN => {
                    return Err(format!("the servers formed no cluster: {problem}"));
                }
                Some(_) => sleep(4 * TICK).await,
            }
        }
    }
}
