//! Warnings about evidence in a file that the verdict does not rest on.

use std::fmt;

/// The kinds that are listed. A file can name any number of fields, and each is a kind.
const MAX_KINDS: usize = 20;

/// Something in a history file that was not checked, or that contradicts the rest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The first line that has it, counted from 1.
    pub line: usize,
    /// How often the file has it.
    pub count: usize,
    /// What that line has, what follows for the verdict, and what to do.
    pub text: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => write!(f, "line {}: {}", self.line, self.text),
            count => write!(f, "line {} (first of {count}): {}", self.line, self.text),
        }
    }
}

/// The warnings of a file: one for each kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Warnings {
    kinds: Vec<(String, Warning)>,
    /// Stands for all kinds beyond [`MAX_KINDS`].
    overflow: Option<Warning>,
}

impl Warnings {
    /// Counts an occurrence. Only the first of its `kind` needs a `text`.
    pub(crate) fn add(&mut self, kind: &str, line: usize, text: impl FnOnce() -> String) {
        let first = |text| Warning {
            line,
            count: 1,
            text,
        };

        if let Some((_, warning)) = self.kinds.iter_mut().find(|(known, _)| known == kind) {
            warning.count += 1;
        } else if self.kinds.len() < MAX_KINDS {
            self.kinds.push((kind.to_owned(), first(text())));
        } else if let Some(overflow) = &mut self.overflow {
            overflow.count += 1;
        } else {
            let text = "further warnings are not listed. Resolve the others to see them.";
            self.overflow = Some(first(text.to_owned()));
        }
    }

    /// In the order in which they were found.
    pub(crate) fn to_vec(&self) -> Vec<Warning> {
        let listed = self.kinds.iter().map(|(_, warning)| warning);
        listed.chain(&self.overflow).cloned().collect()
    }
}
