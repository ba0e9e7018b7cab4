//! A query parameter that is on or off is read with `Params::switch`, so that `=false` means off.

use super::Breach;
use super::source::Source;
use syn::visit::{self, Visit};

/// Where the switches are listed and parsed.
pub const PARSER: &str = "src/api/params.rs";
/// The parameters that have a value, and whose presence matters too.
const WITH_VALUE: [&str; 4] = ["at", "index", "near", "prefer"];

/// The names in the parser's list.
pub fn listed(parser: &str) -> Vec<&str> {
    let (_, rest) = parser.split_once("const SWITCHES").expect("the list");
    let (list, _) = rest.split_once("];").expect("its end");
    list.split('"').skip(1).step_by(2).collect()
}

/// Calls that read one of the `switches` like a value, or test a parameter's presence.
pub fn breaches(source: &Source, switches: &[&str]) -> Vec<Breach> {
    let mut calls = ParamCalls {
        source,
        switches,
        found: Vec::new(),
    };
    if source.path != PARSER {
        calls.visit_file(source.tree());
    }
    calls.found
}

struct ParamCalls<'a> {
    source: &'a Source,
    switches: &'a [&'a str],
    found: Vec<Breach>,
}

impl<'ast> Visit<'ast> for ParamCalls<'_> {
    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        visit::visit_expr_method_call(self, call);
        let Some(name) = parameter(call) else {
            return;
        };

        let is_listed = self.switches.contains(&name.as_str());
        let rule = match call.method.to_string().as_str() {
            "given" | "value" | "all" if is_listed => "is a switch: call `switch`",
            "has" if !WITH_VALUE.contains(&name.as_str()) => "may be set to false: call `switch`",
            "switch" | "switch_value" if !is_listed => "is missing from `SWITCHES`",
            _ => return,
        };
        let line = call.method.span().start().line;
        self.found
            .push(Breach::at(self.source, line, format!("`{name}` {rule}")));
    }
}

/// The literal in `params.method("name")`.
fn parameter(call: &syn::ExprMethodCall) -> Option<String> {
    let is_on_params = match &*call.receiver {
        syn::Expr::Path(path) => path.path.is_ident("params"),
        syn::Expr::Field(field) => {
            matches!(&field.member, syn::Member::Named(it) if it == "params")
        }
        _ => false,
    };
    match call.args.first()? {
        syn::Expr::Lit(syn::ExprLit {
            lit: syn::Lit::Str(name),
            ..
        }) if is_on_params => Some(name.value()),
        _ => None,
    }
}
