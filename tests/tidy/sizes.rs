//! How long files and functions may be.
//!
//! Only lines of code count, so a blank line or a comment is always free. The limits catch a file
//! or a function that has taken on a second job. They are far above the usual size, because code
//! that is compressed or split only to fit a limit is harder to read.

use super::Breach;
use super::source::Source;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// Lines of code in a file.
pub const MAX_FILE_LINES: usize = 1200;
/// Lines of code in a function, from its signature to its closing brace.
pub const MAX_FUNCTION_LINES: usize = 200;

/// Files and functions over the limits.
pub fn breaches(source: &Source) -> Vec<Breach> {
    let mut functions = Functions {
        source,
        found: Vec::new(),
    };
    functions.visit_file(source.tree());
    let mut found = functions.found;

    let lines = code_lines(source, 1, source.lines);
    if lines > MAX_FILE_LINES {
        let what = format!("{lines} lines of code, more than {MAX_FILE_LINES}");
        found.push(Breach::at(source, source.lines, what));
    }

    found
}

/// Counts the lines from `first` to `last` that are neither blank nor a comment.
fn code_lines(source: &Source, first: usize, last: usize) -> usize {
    source
        .text
        .lines()
        .take(last)
        .skip(first - 1)
        .map(str::trim_start)
        .filter(|line| !line.is_empty() && !line.starts_with("//"))
        .count()
}

struct Functions<'a> {
    source: &'a Source,
    found: Vec<Breach>,
}

impl Functions<'_> {
    fn measure(&mut self, signature: &syn::Signature, block: &syn::Block) {
        let first = signature.span().start().line;
        let last = block.span().end().line;

        let lines = code_lines(self.source, first, last);
        if lines > MAX_FUNCTION_LINES {
            let name = &signature.ident;
            let what =
                format!("`{name}` has {lines} lines of code, more than {MAX_FUNCTION_LINES}");
            self.found.push(Breach::at(self.source, first, what));
        }
    }
}

impl<'ast> Visit<'ast> for Functions<'_> {
    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_impl_item_fn(self, function);
    }

    fn visit_trait_item_fn(&mut self, function: &'ast syn::TraitItemFn) {
        if let Some(block) = &function.default {
            self.measure(&function.sig, block);
        }
        visit::visit_trait_item_fn(self, function);
    }
}
