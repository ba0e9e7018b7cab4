//! The words of a search.

use super::HealthGrade;
use muster_state::nodes::folded;
use std::sync::Arc;

/// Each word costs a comparison per row, so further ones are ignored.
const MAX_WORDS: usize = 8;

/// A word in lower case, and the field that must contain it.
pub(super) struct SearchWord {
    field: Option<&'static str>,
    text: String,
}

pub(super) fn words(search: &str) -> impl Iterator<Item = String> {
    search
        .split_whitespace()
        .take(MAX_WORDS)
        .map(str::to_lowercase)
}

impl SearchWord {
    pub fn parse(word: String) -> SearchWord {
        let tied = |field| {
            Some(SearchWord {
                field: Some(field),
                text: word.strip_prefix(field)?.to_owned(),
            })
        };
        ["name:", "tag:", "node:", "status:"]
            .into_iter()
            .find_map(tied)
            .unwrap_or(SearchWord {
                field: None,
                text: word,
            })
    }

    pub fn is_tied(&self) -> bool {
        self.field.is_some()
    }

    pub fn is_in(&self, field: &str, text: &str) -> bool {
        self.field.is_none_or(|own| own == field) && folded(text).contains(&self.text)
    }

    pub fn is_in_label(&self, name: &str, tags: &[Arc<str>]) -> bool {
        self.is_in("name:", name) || tags.iter().any(|tag| self.is_in("tag:", tag))
    }

    /// A bare word must be the whole status, or typing "a" would match every row.
    pub fn names(&self, grade: HealthGrade) -> bool {
        self.field.map_or(self.text == grade.as_str(), |field| {
            field == "status:" && grade.as_str().starts_with(&self.text)
        })
    }
}
