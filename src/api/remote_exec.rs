//! The protocol between `exec` and the agents, as in Consul: an event names a session, and everything else is exchanged
//! through keys that the session holds.

use super::base64::from_base64;
use muster_model::{Key, NodeName, SessionId};
use serde::Deserialize;
use std::time::Duration;

/// The name of the event.
pub const EVENT: &str = "_rexec";

/// Limits of the heartbeat interval. Each heartbeat is a KV write by every agent that runs the job.
const MIN_SILENCE: Duration = Duration::from_millis(100);
const MAX_SILENCE: Duration = Duration::from_secs(30);

/// The KV location of a job and its results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobPlace {
    folder: String,
    /// Holds all the keys; they are deleted when it ends.
    pub session: SessionId,
}

impl JobPlace {
    /// Parses the event's payload.
    ///
    /// # Errors
    /// A description of the invalid payload.
    pub fn parse(payload: &[u8]) -> Result<JobPlace, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Payload {
            prefix: String,
            session: String,
        }
        let Payload { prefix, session } = serde_json::from_slice(payload)
            .map_err(|error| format!("the event's payload: {error}"))?;
        let parts: Vec<&str> = prefix
            .split('/')
            .filter(|part| !part.is_empty())
            .chain([session.as_str()])
            .collect();
        Ok(JobPlace {
            folder: parts.join("/"),
            session: SessionId::parse(&session).map_err(|error| error.to_string())?,
        })
    }

    /// The key of the job.
    pub fn job(&self) -> Key {
        Key::new(format!("{}/job", self.folder).as_bytes())
    }

    /// The key of something that `node` reports: `ack`, `out/00000` or `exit`.
    pub fn report(&self, node: &NodeName, name: &str) -> Key {
        Key::new(format!("{}/{node}/{name}", self.folder).as_bytes())
    }
}

/// The program that a job runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobProgram {
    /// A program and its arguments, run without a shell.
    Args(Vec<String>),
    /// The text of a script.
    Script(Vec<u8>),
    /// A shell command line.
    Line(String),
}

/// A remote execution job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteJob {
    /// The program to run.
    pub program: JobProgram,
    /// The heartbeat interval: half the time after which `exec` gives up on an agent.
    pub silence: Duration,
}

impl RemoteJob {
    /// Parses the value of the job's key.
    ///
    /// # Errors
    /// A description of the invalid value.
    pub fn parse(value: &[u8]) -> Result<RemoteJob, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Shape {
            command: Option<String>,
            args: Option<Vec<String>>,
            script: Option<String>,
            wait: Option<i64>,
        }
        let shape: Shape = serde_json::from_slice(value)
            .map_err(|error| format!("the job cannot be read: {error}"))?;
        let script = from_base64(&shape.script.unwrap_or_default())
            .map_err(|at| format!("the job's Script is not base64 at byte {at}"))?;
        let program = match (
            shape.args.unwrap_or_default(),
            shape.command.unwrap_or_default(),
        ) {
            (args, _) if !args.is_empty() => JobProgram::Args(args),
            _ if !script.is_empty() => JobProgram::Script(script),
            (_, line) if !line.is_empty() => JobProgram::Line(line),
            _ => return Err("the job has none of Command, Args and Script".to_owned()),
        };
        let wait = shape
            .wait
            .filter(|nanos| *nanos > 0)
            .map_or(Duration::from_secs(2), |nanos| {
                Duration::from_nanos(nanos.unsigned_abs())
            });
        Ok(RemoteJob {
            program,
            silence: (wait / 2).clamp(MIN_SILENCE, MAX_SILENCE),
        })
    }
}

/// Parses a script's shebang into the interpreter and its single argument, as the kernel does.
pub fn interpreter(script: &[u8]) -> Option<Vec<String>> {
    let line = String::from_utf8_lossy(
        script
            .strip_prefix(b"#!")?
            .split(|byte| *byte == b'\n')
            .next()?,
    );
    let words: Vec<String> = line
        .trim()
        .splitn(2, [' ', '\t'])
        .map(|word| word.trim().to_owned())
        .collect();
    (!words[0].is_empty()).then_some(words)
}

#[cfg(test)]
mod tests {
    use super::{JobPlace, JobProgram, RemoteJob, interpreter};
    use muster_model::{Key, NodeName};

    #[test]
    fn keys_lie_below_prefix_and_session() {
        let id = "adf4238a-882b-9ddc-4a9d-5b6758e4159e";
        let place =
            JobPlace::parse(format!(r#"{{"Prefix":"a/b/","Session":"{id}"}}"#).as_bytes()).unwrap();
        assert_eq!(place.job(), Key::new(format!("a/b/{id}/job").as_bytes()));
        assert_eq!(
            place.report(&NodeName::parse("n1").unwrap(), "ack"),
            Key::new(format!("a/b/{id}/n1/ack").as_bytes())
        );
        assert!(
            JobPlace::parse(br#"{"Prefix":"a","Session":"x"}"#)
                .unwrap_err()
                .contains("must be a UUID")
        );
    }

    #[test]
    fn a_job_is_read_as_go_writes_it() {
        let of = |text: &str| {
            RemoteJob::parse(text.as_bytes()).map(|job| (job.program, job.silence.as_millis()))
        };
        assert_eq!(
            of(r#"{"Command":"id","Args":null,"Script":null,"Wait":3000000000}"#),
            Ok((JobProgram::Line("id".to_owned()), 1_500))
        );
        assert_eq!(
            of(r#"{"Command":"x","Args":["id"],"Wait":1}"#),
            Ok((JobProgram::Args(vec!["id".to_owned()]), 100))
        );
        assert_eq!(
            of(r#"{"Command":"","Script":"aWQ=","Wait":-1}"#),
            Ok((JobProgram::Script(b"id".to_vec()), 1_000))
        );
        for (wrong, reported) in [
            ("{}", "none of"),
            (r#"{"Script":"a!"}"#, "Script is not base64"),
            ("[", "cannot be read"),
        ] {
            assert!(of(wrong).unwrap_err().contains(reported), "{wrong}");
        }
    }

    #[test]
    fn an_interpreter_has_one_argument_at_most() {
        assert_eq!(
            interpreter(b"#! /usr/bin/env  -S sh -e\r\nid").unwrap(),
            ["/usr/bin/env", "-S sh -e"]
        );
        assert_eq!((interpreter(b"id"), interpreter(b"#!\nid")), (None, None));
    }
}
