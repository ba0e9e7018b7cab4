//! Every type that is decoded from disk or the network has a round-trip test of all its values.

use super::Breach;

/// The decoding calls. The first argument describes what is decoded.
const READS: [&str; 2] = ["codec::decode(", "codec::decode_compact("];
/// The round-trip test. Its type argument is the tested type.
const TEST: &str = "every_value_comes_back::<";

/// Decoding calls in these files (path and text) whose type has no round-trip test. That test covers every variant with
/// its optional parts empty and full, so a new field or variant needs no test of its own.
pub fn breaches(files: &[(String, String)]) -> Vec<Breach> {
    let tested = tested_names(files);
    let mut found = Vec::new();
    for (path, text) in files {
        for what in READS
            .iter()
            .flat_map(|read| text.split(read).skip(1))
            .filter(|rest| rest.trim_start().starts_with('"'))
            .filter_map(quoted)
        {
            if !tested.contains(&what) {
                let what = format!(
                    "\"{what}\" is read here: call `muster_model::codec::samples::every_value_comes_back` with its type and this name"
                );
                found.push(Breach {
                    place: path.clone(),
                    what,
                });
            }
        }
    }
    found
}

/// Types that have golden `samples`, but no round-trip test of that name. Renaming a test would
/// otherwise switch its samples off.
pub fn unread_samples(files: &[(String, String)], samples: &str) -> Vec<Breach> {
    let tested = tested_names(files);
    let lines = samples.lines().filter(|line| !line.starts_with('#'));

    lines
        .filter_map(|line| line.split(':').next())
        .filter(|name| !tested.contains(name))
        .map(|name| Breach {
            place: "tests/released".to_owned(),
            what: format!("no test reads the samples of \"{name}\""),
        })
        .collect()
}

fn tested_names(files: &[(String, String)]) -> Vec<&str> {
    let calls = files.iter().flat_map(|(_, text)| text.split(TEST).skip(1));
    calls.filter_map(quoted).collect()
}

/// The first text in quotation marks.
fn quoted(text: &str) -> Option<&str> {
    text.split('"').nth(1)
}
