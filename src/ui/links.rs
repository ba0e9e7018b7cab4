//! URLs. All are relative, so that a reverse proxy may serve the pages under any path.

use super::visit::Visit;
use muster_state::checks::Check;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Segments that browsers and proxies remove from a path, even if escaped. They are written with `!` in front.
const NORMALISED: [&str; 3] = ["", ".", ".."];

/// The parameters that select the rows of a list.
pub(super) const LIST_PARAMS: [&str; 5] = ["filter", "status", "sort", "view", "do"];

pub(super) fn escaped(text: &[u8]) -> String {
    percent_encode(text, RESERVED).to_string()
}

/// A name in a path of the API, which redirects `.` and `..` unless they are escaped.
pub(super) fn api_segment(name: &str) -> String {
    match name {
        "." | ".." => name.replace('.', "%2E"),
        name => escaped(name.as_bytes()),
    }
}

pub(super) fn segment(name: &[u8]) -> String {
    let text = escaped(name);
    if NORMALISED.contains(&text.as_str()) {
        format!("!{text}")
    } else {
        text
    }
}

pub(super) fn segments(path: &str) -> Vec<Vec<u8>> {
    let decoded = |part: &str| {
        percent_decode_str(
            part.strip_prefix('!')
                .filter(|rest| NORMALISED.contains(rest))
                .unwrap_or(part),
        )
        .collect()
    };
    path.split_terminator('/').map(decoded).collect()
}

impl Visit<'_> {
    /// The URL of `content_path`.
    pub fn root(&self) -> String {
        let depth = self.path.matches('/').count();
        if depth == 0 {
            "./".to_owned()
        } else {
            "../".repeat(depth)
        }
    }

    /// A page of this datacenter. `section` is not escaped.
    pub fn href(&self, section: &str, names: &[&str]) -> String {
        let dc = if super::frame::is_unknown_datacenter(self) {
            &self.site.datacenter
        } else {
            &self.dc
        };
        names
            .iter()
            .fold(format!("{}{dc}/{section}", self.root()), |url, name| {
                url + "/" + &segment(name.as_bytes())
            })
    }

    /// This page without parameters.
    pub fn here(&self) -> String {
        format!("./{}", self.path.rsplit('/').next().unwrap_or_default())
    }

    /// This list with one parameter changed, or removed if `value` is empty.
    pub fn list_href(&self, name: &str, value: &str) -> String {
        let kept = LIST_PARAMS
            .into_iter()
            .filter(|kept| *kept != name)
            .map(|kept| (kept, self.param(kept)));
        let pairs = kept
            .chain([(name, value)])
            .filter(|(_, value)| !value.is_empty());
        let pairs: Vec<String> = pairs
            .map(|(name, value)| format!("{name}={}", escaped(value.as_bytes())))
            .collect();
        if pairs.is_empty() {
            self.here()
        } else {
            format!("?{}", pairs.join("&"))
        }
    }

    pub fn instance_href(&self, service: &str, node: &str, id: &str) -> String {
        self.href("services", &[service, "instances", node, id])
    }

    /// The instance or node that a check belongs to.
    pub fn owner_href(&self, check: &Check) -> String {
        match check.service_id() {
            "" => self.href("nodes", &[check.node().as_str()]),
            id => self.instance_href(check.service_name(), check.node().as_str(), id),
        }
    }

    /// `prefix` is empty, or ends with a slash.
    pub fn folder_href(&self, prefix: &[u8]) -> String {
        let folders = prefix.split_inclusive(|byte| *byte == b'/');
        folders.fold(self.href("kv/", &[]), |url, folder| {
            url + &segment(&folder[..folder.len() - 1]) + "/"
        })
    }

    /// In Consul's links `/edit` follows a key and `/create` a folder, so a key with such a name needs the suffix.
    pub fn key_href(&self, key: &[u8]) -> String {
        let (folder, name) = split_key(key);
        self.folder_href(folder)
            + &segment(name)
            + if matches!(name, b"edit" | b"create") {
                "/edit"
            } else {
                ""
            }
    }

    pub fn login_href(&self) -> String {
        format!(
            "{}@login?next={}",
            self.root(),
            escaped(self.path.as_bytes())
        )
    }
}

/// A key's folder and its name there.
pub(super) fn split_key(key: &[u8]) -> (&[u8], &[u8]) {
    key.split_at(
        key.iter()
            .rposition(|byte| *byte == b'/')
            .map_or(0, |slash| slash + 1),
    )
}
