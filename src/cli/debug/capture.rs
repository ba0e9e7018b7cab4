//! Fetches diagnostics from the agent into a directory. Failed requests are warnings; only a disk error aborts the
//! capture.

use super::{DebugPlan, MEMBERS, unix_seconds};
use crate::client::{QueryParams, unanswered, unexpected};
use crate::http::SinkError;
use crate::remote::HttpAgent;
use futures_util::future::try_join_all;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

/// Maximum log bytes kept per interval.
const MAX_LOG_BYTES: u64 = 64 << 20;
/// Maximum duration of a profile; it covers the start of a longer interval.
const MAX_PROFILE_DURATION: Duration = Duration::from_secs(60);

pub(super) struct DebugCapture<'a> {
    plan: &'a DebugPlan,
    agent: &'a HttpAgent,
    dir: &'a Path,
    /// The current interval's log file and its size.
    log: RefCell<Option<(File, u64)>>,
    /// The first error for each kind of file.
    warnings: RefCell<BTreeMap<String, String>>,
}

impl<'a> DebugCapture<'a> {
    pub(super) fn new(
        plan: &'a DebugPlan,
        agent: &'a HttpAgent,
        dir: &'a Path,
    ) -> DebugCapture<'a> {
        DebugCapture {
            plan,
            agent,
            dir,
            log: RefCell::default(),
            warnings: RefCell::default(),
        }
    }

    /// One line for each thing that could not be captured.
    pub(super) fn warnings(&self) -> String {
        self.warnings
            .borrow()
            .iter()
            .map(|(what, why)| format!("[WARN] Unable to capture {what}. {why}\n"))
            .collect()
    }

    fn warn(&self, what: &str, why: String) {
        self.warnings
            .borrow_mut()
            .entry(what.to_owned())
            .or_insert(why);
    }

    pub(super) fn write_json(&self, name: &str, value: &Value) -> io::Result<()> {
        fs::write(self.dir.join(name), format!("{value:#}\n"))
    }

    /// Runs the whole capture. `itself` is the response of `/v1/agent/self`.
    pub(super) async fn all(&self, itself: &Value) -> io::Result<()> {
        if self.plan.wants("agent") {
            self.write_json("agent.json", itself)?;
        }
        for (target, place) in [
            ("host", "/v1/agent/host"),
            ("cluster", "/v1/agent/members"),
            (MEMBERS, "/v1/agent/members"),
        ] {
            if self.plan.wants(target) {
                self.fetch(self.dir, &format!("{target}.json"), place, Duration::ZERO)
                    .await?;
            }
        }
        let profiles = self.plan.wants("pprof") && self.has_profiles().await;
        if !profiles && !self.plan.wants("metrics") && !self.plan.wants("logs") {
            return Ok(());
        }
        // Poll the intervals first, so that a log file exists before the first line arrives.
        tokio::select! {
            biased;
            ended = self.intervals(profiles) => ended,
            error = self.follow_log(), if self.plan.wants("logs") => Err(error),
        }
    }

    async fn has_profiles(&self) -> bool {
        let why = match self.answer("/debug/pprof/heap", Duration::ZERO).await {
            Ok(_) => return true,
            Err(why) => why,
        };
        self.warn(
            "pprof",
            format!(
                "The agent needs enable_debug = true, or with ACLs the token operator:read: {why}"
            ),
        );
        false
    }

    async fn intervals(&self, profiles: bool) -> io::Result<()> {
        let (begun, first) = (Tokio::now(), unix_seconds());
        let mut at = Duration::ZERO;
        while at < self.plan.duration {
            let (second, length) = (
                first + at.as_secs(),
                self.plan.interval.min(self.plan.duration - at),
            );
            crate::say(&format!("==> Beginning capture interval {second}\n"));
            let dir = self.dir.join(second.to_string());
            fs::create_dir(&dir)?;
            if self.plan.wants("logs") {
                self.log
                    .replace(Some((File::create(dir.join("consul.log"))?, 0)));
            }
            let sampled = length.clamp(Duration::from_secs(1), MAX_PROFILE_DURATION);
            let files = [
                (
                    self.plan.wants("metrics"),
                    "metrics.json",
                    "/v1/agent/metrics",
                    Duration::ZERO,
                ),
                (profiles, "heap.prof", "/debug/pprof/heap", Duration::ZERO),
                (
                    profiles,
                    "goroutine.prof",
                    "/debug/pprof/goroutine",
                    Duration::ZERO,
                ),
                (profiles, "profile.prof", "/debug/pprof/profile", sampled),
                (profiles, "trace.out", "/debug/pprof/trace", sampled),
            ];
            let wanted = files.into_iter().filter(|(wanted, ..)| *wanted);
            try_join_all(
                wanted.map(|(_, name, place, lasts)| self.fetch(&dir, name, place, lasts)),
            )
            .await?;
            // A slow agent causes skipped intervals rather than a longer capture.
            let passed = Tokio::now().since(begun);
            at = passed.max(at + length);
            sleep::<Tokio>(at - passed).await;
        }
        Ok(())
    }

    /// Saves the response of `place` as the file `name`. The agent takes `lasts` to produce it.
    async fn fetch(&self, dir: &Path, name: &str, place: &str, lasts: Duration) -> io::Result<()> {
        match self.answer(place, lasts).await {
            Ok(body) => fs::write(dir.join(name), body)?,
            Err(why) => self.warn(name, why),
        }
        Ok(())
    }

    async fn answer(&self, place: &str, lasts: Duration) -> Result<Vec<u8>, String> {
        let query = QueryParams::default()
            .with_some("pretty", place.starts_with("/v1/").then_some("true"))
            .with_some(
                "seconds",
                Some(lasts.as_secs()).filter(|seconds| *seconds > 0),
            );
        let answer = self
            .agent
            .wait("GET", place, query, Vec::new(), lasts)
            .await
            .map_err(|e| e.to_string())?;
        if answer.status == 200 {
            Ok(answer.body)
        } else {
            Err(unexpected(&answer))
        }
    }

    /// Streams the log. One request spans all intervals, so no line is lost between them. Returns only on a disk error.
    async fn follow_log(&self) -> io::Error {
        let followed = crate::remote::follow(
            self.agent,
            "/v1/agent/monitor",
            QueryParams::default().with("loglevel", "debug"),
            |lines| self.keep(lines),
        )
        .await;
        let why = match followed {
            Ok(answer) if answer.status == 200 => {
                "The agent ended its log before the time was over".to_owned()
            }
            Ok(answer) => unexpected(&answer),
            Err(error) if SinkError::within(&error).is_some() => return error,
            Err(error) => unanswered(self.agent, &error),
        };
        self.warn("consul.log", why);
        std::future::pending().await
    }

    fn keep(&self, lines: &[u8]) -> io::Result<()> {
        let mut log = self.log.borrow_mut();
        let Some((file, held)) = log.as_mut() else {
            return Ok(());
        };
        if *held >= MAX_LOG_BYTES {
            self.warn("consul.log", format!("Only {MAX_LOG_BYTES} bytes are kept of an interval; a shorter -interval keeps more"));
            return Ok(());
        }
        *held += lines.len() as u64;
        file.write_all(lines)
    }
}
