//! The KV client: sends requests and records their outcomes.

use super::connection::{Connection, NoReply, Reply};
use super::generate::PREFIX;
use super::recording::HistoryRecorder;
use super::response::{of_keys, of_list, of_read, of_write};
use bytes::Bytes;
use hyper::Method;
use muster_checker::{Action, Found, Headers, Mode, Nanos, Operation, Outcome as Completion};
use sim_record::Outcome;
use sim_record::observation::Malformed;
use sim_world::now;
use std::sync::Arc;
use std::time::Duration;

/// The result of a request, as far as the client's next step depends on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestResult {
    /// It succeeded, with the entry if it was a read that found one.
    Answered(Option<Found>, Headers),
    /// It failed or timed out: try another agent.
    Failed,
}

/// A client that records every KV request in the history.
pub struct KvClient {
    /// The user's number.
    pub client: u32,
    /// The connection that requests use.
    pub connection: Connection,
    /// Records requests and responses.
    pub recorder: HistoryRecorder,
    /// Timeout per request.
    pub timeout: Duration,
}

impl KvClient {
    /// A request about one key.
    pub async fn single(&mut self, key: &Arc<str>, action: Action) -> RequestResult {
        let (method, path, body) = request(key, &action);
        let invoked = now();
        let reply = self
            .connection
            .of_client(self.client)
            .ask(method, &path, body, self.timeout)
            .await;
        let (outcome, went) = match &action {
            Action::Get { .. } => self.read(key, reply),
            _ => self.wrote(reply),
        };
        let asked = self.connection.to().to_string().into();
        self.recorder.operation(Operation {
            client: self.client,
            asked,
            key: key.clone(),
            action,
            invoked,
            outcome,
        });
        went
    }

    fn wrote(&self, reply: Result<Reply, NoReply>) -> (Completion, RequestResult) {
        let reply = match reply {
            Ok(reply) => reply,
            Err(NoReply::NotSent) => return (Completion::Failed, RequestResult::Failed),
            Err(NoReply::Unknown) => return (Completion::Unknown, RequestResult::Failed),
        };
        match of_write(&reply) {
            Ok(Outcome::Ok(took)) => (
                Completion::Wrote { at: now(), took },
                RequestResult::Answered(None, Headers::default()),
            ),
            Ok(Outcome::Failed) => (Completion::Failed, RequestResult::Failed),
            Ok(Outcome::Unknown) => (Completion::Unknown, RequestResult::Failed),
            Err(message) => {
                self.garbled(message);
                (Completion::Unknown, RequestResult::Failed)
            }
        }
    }

    fn read(&self, key: &str, reply: Result<Reply, NoReply>) -> (Completion, RequestResult) {
        let Ok(reply) = reply else {
            return (Completion::Unknown, RequestResult::Failed);
        };
        match of_read(&reply, key) {
            Ok(Outcome::Ok((found, headers))) => (
                Completion::Read {
                    at: now(),
                    found: found.clone(),
                    headers,
                },
                RequestResult::Answered(found, headers),
            ),
            Ok(Outcome::Failed | Outcome::Unknown) => (Completion::Unknown, RequestResult::Failed),
            Err(message) => {
                self.garbled(message);
                (Completion::Unknown, RequestResult::Failed)
            }
        }
    }

    /// Lists all keys, with or without entries. Each returned entry is also recorded as a read of its key.
    pub async fn list(&mut self, known: &[Arc<str>], what: Listing) -> RequestResult {
        let path = match what {
            Listing::Entries => format!("/v1/kv/{PREFIX}?recurse"),
            Listing::Keys => format!("/v1/kv/{PREFIX}?keys"),
        };
        let invoked = now();
        let Ok(reply) = self
            .connection
            .of_client(self.client)
            .ask(Method::GET, &path, Bytes::new(), self.timeout)
            .await
        else {
            return RequestResult::Failed;
        };
        let parsed = match what {
            Listing::Entries => of_list(&reply),
            Listing::Keys => of_keys(&reply),
        };
        match parsed {
            Ok(Outcome::Ok((keys, headers))) => {
                let returned = now();
                if what == Listing::Entries {
                    self.list_as_reads(known, &keys, invoked, returned);
                }
                RequestResult::Answered(None, headers)
            }
            Ok(Outcome::Failed | Outcome::Unknown) => RequestResult::Failed,
            Err(message) => {
                self.garbled(message);
                RequestResult::Failed
            }
        }
    }

    fn list_as_reads(
        &self,
        known: &[Arc<str>],
        keys: &[(Arc<str>, Option<Found>)],
        invoked: Nanos,
        at: Nanos,
    ) {
        for key in known {
            let found = keys
                .iter()
                .find(|(name, _)| name == key)
                .and_then(|(_, found)| found.clone());
            // The index of the list is not that of the key, so it is left out.
            let outcome = Completion::Read {
                at,
                found,
                headers: Headers::default(),
            };
            let (asked, action) = (
                self.connection.to().to_string().into(),
                Action::Get {
                    mode: Mode::Default,
                },
            );
            self.recorder.operation(Operation {
                client: self.client,
                asked,
                key: key.clone(),
                action,
                invoked,
                outcome,
            });
        }
    }

    /// Waits for a change of `key` after index `after`.
    pub async fn watch(&mut self, key: &Arc<str>, after: u64, wait: Duration) -> RequestResult {
        let path = format!("/v1/kv/{key}?index={after}&wait={}ms", wait.as_millis());
        let timeout = self.timeout + wait + wait / 16;
        let Ok(reply) = self
            .connection
            .of_client(self.client)
            .ask(Method::GET, &path, Bytes::new(), timeout)
            .await
        else {
            return RequestResult::Failed;
        };
        match of_read(&reply, key) {
            Ok(Outcome::Ok((found, headers))) => RequestResult::Answered(found, headers),
            Ok(Outcome::Failed | Outcome::Unknown) => RequestResult::Failed,
            Err(message) => {
                self.garbled(message);
                RequestResult::Failed
            }
        }
    }

    fn garbled(&self, message: String) {
        self.recorder.malformed(Malformed {
            at: now(),
            message: format!("{}: {message}", self.connection.to()),
        });
    }
}

/// The form of a prefix read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    /// Keys with their entries.
    Entries,
    /// Keys alone.
    Keys,
}

fn request(key: &str, action: &Action) -> (Method, String, Bytes) {
    let path = format!("/v1/kv/{key}");
    let bytes = |value: &Arc<str>| Bytes::copy_from_slice(value.as_bytes());
    match action {
        Action::Put { value } => (Method::PUT, path, bytes(value)),
        Action::Cas { value, expect } => {
            (Method::PUT, format!("{path}?cas={expect}"), bytes(value))
        }
        Action::Get {
            mode: Mode::Default,
        } => (Method::GET, path, Bytes::new()),
        Action::Get {
            mode: Mode::Consistent,
        } => (Method::GET, format!("{path}?consistent"), Bytes::new()),
        Action::Get { mode: Mode::Stale } => (Method::GET, format!("{path}?stale"), Bytes::new()),
        Action::Delete => (Method::DELETE, path, Bytes::new()),
        Action::DeleteCas { expect } => {
            (Method::DELETE, format!("{path}?cas={expect}"), Bytes::new())
        }
        Action::Transaction(_) => unreachable!("a transaction is not a request about one key"),
    }
}
