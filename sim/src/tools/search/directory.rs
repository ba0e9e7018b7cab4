//! The files of a search. `docs/internals/simulator.md` describes them.

use super::SearchProgress;
use sim_plan::Plan;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PROGRESS: &str = "progress.json";
const RUNNING: &str = "running";
const FAILURES: &str = "failures";

/// The directory of a search, locked against others.
#[derive(Clone)]
pub(crate) struct SearchDirectory {
    path: PathBuf,
    _lock: Arc<File>,
}

impl SearchDirectory {
    /// Opens the directory, and creates it if need be.
    pub(crate) fn open(path: &Path) -> Result<SearchDirectory, String> {
        for name in [RUNNING, FAILURES] {
            fs::create_dir_all(path.join(name)).map_err(failure(path))?;
        }

        let lock = File::create(path.join("lock")).map_err(failure(path))?;
        match lock.try_lock() {
            Ok(()) => Ok(SearchDirectory {
                path: path.to_owned(),
                _lock: Arc::new(lock),
            }),
            Err(TryLockError::WouldBlock) => Err(format!(
                "another search is using {}; --out names another directory",
                path.display()
            )),
            Err(TryLockError::Error(error)) => Err(failure(path)(error)),
        }
    }

    pub(super) fn progress(&self) -> Result<SearchProgress, String> {
        let path = self.path.join(PROGRESS);
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                format!("{}: {error}; delete it to reset the counts", path.display())
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SearchProgress::default()),
            Err(error) => Err(failure(&path)(error)),
        }
    }

    pub(crate) fn save_progress(&self, progress: &SearchProgress) -> Result<(), String> {
        let text = serde_json::to_string_pretty(progress).expect("its keys are strings");
        replace(&self.path.join(PROGRESS), &text)
    }

    /// Calls `run` while the plan is on the disk, so that it is known if the process dies.
    pub(crate) fn while_running<T>(
        &self,
        plan: &Plan,
        run: impl FnOnce() -> T,
    ) -> Result<T, String> {
        let name = format!("{}-{}.plan", plan.scenario, plan.seed);
        let path = self.path.join(RUNNING).join(name);
        replace(&path, &plan.to_string())?;

        let output = run();
        fs::remove_file(&path).map_err(failure(&path))?;
        Ok(output)
    }

    /// The plans that were running when an earlier search died.
    pub(crate) fn unfinished(&self) -> Result<Vec<PathBuf>, String> {
        let directory = self.path.join(RUNNING);
        let entries = fs::read_dir(&directory).map_err(failure(&directory))?;

        let mut paths = Vec::new();
        for entry in entries {
            let path = entry.map_err(failure(&directory))?.path();
            if path.extension().is_some_and(|it| it == "plan") {
                paths.push(path);
            }
        }
        paths.sort();
        Ok(paths)
    }

    /// Where the plan of a failure's cause is kept.
    pub(crate) fn failure(&self, cause: &str) -> PathBuf {
        self.path.join(FAILURES).join(format!("{cause}.plan"))
    }
}

/// Writes a file so that a crash leaves its old or its new content.
fn replace(path: &Path, text: &str) -> Result<(), String> {
    let beside = path.with_extension("tmp");
    fs::write(&beside, text)
        .and_then(|()| fs::rename(&beside, path))
        .map_err(failure(path))
}

fn failure(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot use {}: {error}", path.display())
}
