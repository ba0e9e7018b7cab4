//! Suffix index of dotted names: as in DNS, `db.example.com` is below `example.com` and `com`.

use imbl::OrdSet;
use std::sync::Arc;

/// Dotted names, reversed so that those with a common suffix are adjacent. Names without dots are omitted.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct DottedNames(OrdSet<Arc<str>>);

impl DottedNames {
    pub(super) fn put(&mut self, name: &str) {
        if name.contains('.') {
            self.0.insert(backwards(name));
        }
    }

    pub(super) fn take(&mut self, name: &str) {
        if name.contains('.') {
            self.0.remove(&backwards(name));
        }
    }

    /// The names that end with a dot and `end`.
    pub(super) fn below(&self, end: &str) -> impl Iterator<Item = String> + use<'_> {
        let start = backwards(&format!(".{end}"));
        self.0
            .range(start.clone()..)
            .take_while(move |name| name.starts_with(&*start))
            .map(|name| name.chars().rev().collect())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

fn backwards(name: &str) -> Arc<str> {
    name.chars().rev().collect::<String>().into()
}

#[cfg(test)]
mod tests {
    use super::DottedNames;

    #[test]
    fn a_name_lies_below_each_of_its_ends_between_dots() {
        let mut names = DottedNames::default();
        ["db.example.com", "plain", "b\u{e4}r.net"]
            .iter()
            .for_each(|name| names.put(name));
        for end in ["com", "example.com"] {
            assert_eq!(
                names.below(end).next().as_deref(),
                Some("db.example.com"),
                "{end}"
            );
        }
        assert_eq!(names.below("net").next().as_deref(), Some("b\u{e4}r.net"));
        for end in ["db.example.com", "ample.com", "plain", "om", "org"] {
            assert_eq!(names.below(end).next(), None, "{end}");
        }
        names.take("db.example.com");
        assert_eq!((names.below("com").next(), names.len()), (None, 1));
    }
}
