//! Writes a document of any size in parts of a bounded size.
//!
//! JSON can be far larger than the rows in memory: every check repeats the tags of its service, and `<` takes six
//! bytes. Even one row may be too large to hold. So the function that writes a document is run once for each part. A
//! part ends before an item of a list, an object or a long string, at any depth. The next run skips to that item.

use super::Document;
use super::pretty::PrettyPrinter;
use crate::json::Layout;

/// The parts of one document. Every call must be given a function that writes the same document.
#[derive(Debug)]
pub struct DocumentParts {
    /// The item with which the next part begins, outermost first. Empty for the first part, and `None` after the last.
    next: Option<Vec<ItemPlace>>,
    printer: Option<PrettyPrinter>,
}

/// An item's place within the item that encloses it.
#[derive(Debug, Clone, Copy)]
struct ItemPlace {
    /// How many sequences come before its own.
    sequence: usize,
    item: usize,
}

/// How far one run has come.
#[derive(Debug)]
pub(super) struct PartCursor {
    max_bytes: usize,
    phase: PartPhase,
    /// The number of enclosing sequences.
    depth: usize,
    /// The sequences so far in the innermost item.
    sequences: usize,
}

#[derive(Debug)]
enum PartPhase {
    /// What is written belongs to earlier parts, until this item.
    Seeking(Vec<ItemPlace>),
    Writing,
    /// What is written from `end` on belongs to later parts. `before` grows as the sequences return.
    Full {
        end: usize,
        before: Vec<ItemPlace>,
    },
}

impl Default for PartCursor {
    fn default() -> PartCursor {
        PartCursor {
            max_bytes: usize::MAX,
            phase: PartPhase::Writing,
            depth: 0,
            sequences: 0,
        }
    }
}

impl DocumentParts {
    /// An empty document in this layout.
    pub fn new(layout: Layout) -> DocumentParts {
        DocumentParts {
            next: Some(Vec::new()),
            printer: (layout == Layout::Pretty).then(PrettyPrinter::default),
        }
    }

    /// Whether the last part has been written.
    pub fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// The next part. It ends at the first item after `max_bytes` of compact JSON. `capacity` is its expected size.
    pub fn next(
        &mut self,
        max_bytes: usize,
        capacity: usize,
        write: impl FnOnce(&mut Document),
    ) -> Vec<u8> {
        let first = self.next.take().expect("the document has another part");
        let mut document = Document::with_capacity(capacity);
        document.cursor.max_bytes = max_bytes;
        if !first.is_empty() {
            document.cursor.phase = PartPhase::Seeking(first);
        }

        write(&mut document);

        let Document { mut out, cursor } = document;
        match cursor.phase {
            PartPhase::Seeking(_) => unreachable!("the document has changed between its parts"),
            PartPhase::Writing => {}
            PartPhase::Full { end, mut before } => {
                out.truncate(end);
                before.reverse();
                self.next = Some(before);
            }
        }

        let is_last = self.is_complete();
        match &mut self.printer {
            Some(printer) => printer.print(&out, is_last),
            None => out,
        }
    }
}

impl Document {
    /// Writes the items that belong to this part.
    pub(super) fn sequence<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        separator: &str,
        mut write: impl FnMut(&mut Document, T),
    ) {
        let sequence = self.cursor.sequences;
        if let Some(first) = self.cursor.first_item() {
            self.cursor.depth += 1;
            for (item, value) in items.into_iter().enumerate().skip(first) {
                if self.cursor.begin_item(&mut self.out) {
                    if item > 0 {
                        self.raw(separator);
                    }
                    write(self, value);
                }
                if let PartPhase::Full { before, .. } = &mut self.cursor.phase {
                    before.push(ItemPlace { sequence, item });
                    break;
                }
            }
            self.cursor.depth -= 1;
        }
        self.cursor.sequences = sequence + 1;
    }
}

impl PartCursor {
    /// Where the next sequence is entered. `None` if none of it belongs to this part.
    fn first_item(&self) -> Option<usize> {
        match &self.phase {
            PartPhase::Seeking(places) => {
                let place = places[self.depth];
                (place.sequence == self.sequences).then_some(place.item)
            }
            PartPhase::Writing => Some(0),
            PartPhase::Full { .. } => None,
        }
    }

    /// Returns whether the item must be written.
    fn begin_item(&mut self, out: &mut Vec<u8>) -> bool {
        self.sequences = 0;
        match &self.phase {
            PartPhase::Seeking(places) if places.len() == self.depth => {
                out.clear();
                self.phase = PartPhase::Writing;
            }
            PartPhase::Writing if out.len() >= self.max_bytes => {
                self.phase = PartPhase::Full {
                    end: out.len(),
                    before: Vec::new(),
                };
                return false;
            }
            PartPhase::Seeking(_) | PartPhase::Writing | PartPhase::Full { .. } => {}
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{Document, DocumentParts, Layout};
    use crate::json::to_vec;
    use proptest::prelude::*;
    use serde_json::Value;

    fn any_value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            any::<u64>().prop_map(Value::from),
            r#"[a\\"<\[\],: é]{0,6}"#.prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 60, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                prop::collection::btree_map("[a-c]{0,2}", inner, 0..5).prop_map(Value::from_iter),
            ]
        })
    }

    fn write(to: &mut Document, value: &Value) {
        match value {
            Value::Array(items) => to.list(items, write),
            Value::Object(fields) => to.object(fields.iter().map(|(key, it)| (&**key, it)), write),
            Value::String(text) => to.text(text),
            other => to.value(other),
        }
    }

    /// Two values side by side, so that an item has several sequences.
    fn parts_of(layout: Layout, max_bytes: usize, pair: &[Value; 2]) -> Vec<Vec<u8>> {
        let mut parts = DocumentParts::new(layout);
        let mut written = Vec::new();
        while !parts.is_complete() {
            written.push(parts.next(max_bytes, 0, |to| {
                to.raw("[");
                write(to, &pair[0]);
                to.raw(",");
                write(to, &pair[1]);
                to.raw("]");
            }));
        }
        written
    }

    proptest! {
        #[test]
        fn the_parts_are_the_document_byte_for_byte(pair in [any_value(), any_value()], max_bytes in 0_usize..80) {
            for layout in [Layout::Compact, Layout::Pretty] {
                prop_assert_eq!(parts_of(layout, max_bytes, &pair).concat(), to_vec(layout, &pair));
            }
        }
    }

    #[test]
    fn one_row_and_one_string_are_split_too() {
        let row = Value::from(vec![Value::from(vec!["é<"; 100_000])]);
        let pair = [row, Value::from("<é\u{2028}".repeat(100_000))];

        let parts = parts_of(Layout::Compact, 100_000, &pair);
        assert!(parts.iter().all(|part| part.len() < 200_000));
        assert_eq!(parts.concat(), to_vec(Layout::Compact, &pair));
    }
}
