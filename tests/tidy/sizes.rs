//! How long files and functions may be.

use super::Breach;
use super::source::Source;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// Lines of a file.
pub const MAX_FILE_LINES: usize = 500;
/// Lines of a function, from its signature to its closing brace.
pub const MAX_FUNCTION_LINES: usize = 70;

/// Files and functions over the limits.
pub fn breaches(source: &Source) -> Vec<Breach> {
    let mut functions = Functions {
        source,
        found: Vec::new(),
    };
    functions.visit_file(&source.tree);
    if source.lines > MAX_FILE_LINES {
        let what = format!("{} lines, more than {MAX_FILE_LINES}", source.lines);
        functions.found.push(Breach::at(source, source.lines, what));
    }
    functions.found
}

struct Functions<'a> {
    source: &'a Source,
    found: Vec<Breach>,
}

impl Functions<'_> {
    fn measure(&mut self, signature: &syn::Signature, block: &syn::Block) {
        let (start, end) = (signature.span().start().line, block.span().end().line);
        let lines = end - start + 1;
        if lines > MAX_FUNCTION_LINES {
            let what = format!(
                "`{}` has {lines} lines, more than {MAX_FUNCTION_LINES}",
                signature.ident
            );
            self.found.push(Breach::at(self.source, start, what));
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
