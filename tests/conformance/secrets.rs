//! The secrets of all tokens that any test has sent or received. When an agent exits, its log is searched for them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;

/// Shorter ones are words such as `root` and `anonymous`, which a log may have for other reasons.
const MIN_SECRET_LEN: usize = 12;

static SECRETS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Remembers a secret.
pub fn note(secret: &str) {
    if secret.len() >= MIN_SECRET_LEN && !secret.contains("hidden") {
        SECRETS
            .lock()
            .expect("no panic while held")
            .insert(secret.to_owned());
    }
}

/// Remembers the secrets in JSON or in what a command printed.
pub fn note_all(output: &[u8]) {
    for rest in String::from_utf8_lossy(output).split("SecretID").skip(1) {
        note(
            rest.split(['"', ':', ' ', '\n'])
                .find(|word| !word.is_empty())
                .unwrap_or_default(),
        );
    }
}

/// Fails if `output` shows one of them.
pub fn assert_absent(what: &str, output: &[u8]) {
    let (text, secrets) = (
        String::from_utf8_lossy(output),
        SECRETS.lock().expect("no panic while held").clone(),
    );
    let shown = secrets.iter().find(|secret| text.contains(*secret));
    assert!(shown.is_none(), "{what} shows the secret {shown:?}");
}

/// Fails if the log of an exited agent contains a secret.
pub fn search_log(log: &Path) {
    if !std::thread::panicking() {
        assert_absent(
            &log.display().to_string(),
            &std::fs::read(log).unwrap_or_default(),
        );
    }
}
