//! Rules merged into tables in which an authorization takes two binary searches.

use super::permission::{Access, Permission, Resource};
use super::rules::{Disposition, Rule, RuleScope};
use super::scope::{ReadRule, ReadScope, WriteScope};
use muster_config::DefaultPolicy;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// Authorizes against a set of rules. An exact rule beats a prefix, and a longer prefix beats a shorter one.
///
/// For case-insensitive resources the lowercased rules must also allow the lowercased name. Otherwise `DB` would bypass
/// a rule that denies `db`, yet be found under that name.
#[derive(Debug)]
pub struct Authorizer {
    tables: [RuleTable; Resource::ALL.len()],
    /// The lowercased rules, for resources where they differ from the original ones.
    caseless: [Option<Box<RuleTable>>; Resource::ALL.len()],
    default: DefaultPolicy,
}

/// The rules of one resource, sorted by name.
#[derive(Debug, Default)]
struct RuleTable {
    exact: Vec<(Box<[u8]>, Disposition)>,
    prefixes: Vec<PrefixRule>,
    has_denials: bool,
    scope: OnceLock<ReadScope>,
}

#[derive(Debug)]
struct PrefixRule {
    prefix: Box<[u8]>,
    disposition: Disposition,
    /// Index of the longest other prefix that this one starts with.
    parent: Option<usize>,
}

/// Adds implied rules: `operator` is the fallback for `mesh` and `peering`, and reading a service implies reading its
/// intentions, unless a rule says otherwise.
pub(super) fn implied<'a>(rules: impl Iterator<Item = &'a Rule>) -> impl Fn(&Rule) -> Vec<Rule> {
    let stated: std::collections::BTreeSet<_> = rules
        .map(|rule| (rule.resource, rule.scope, rule.name.as_str()))
        .collect();
    move |rule| {
        let follow: &[(Resource, Disposition)] = match (rule.resource, rule.disposition) {
            (Resource::Operator, same) => &[(Resource::Mesh, same), (Resource::Peering, same)],
            (Resource::Service, Disposition::Deny) => &[(Resource::Intention, Disposition::Deny)],
            (Resource::Service, Disposition::Allow(_)) => {
                &[(Resource::Intention, Disposition::Allow(Access::Read))]
            }
            _ => &[],
        };
        let unstated = follow
            .iter()
            .filter(|(resource, _)| !stated.contains(&(*resource, rule.scope, rule.name.as_str())));
        unstated
            .map(|&(resource, disposition)| Rule {
                resource,
                disposition,
                ..rule.clone()
            })
            .chain([rule.clone()])
            .collect()
    }
}

impl Authorizer {
    /// Merges `rules`. Where none matches, `default` decides.
    pub fn new(rules: &[Rule], default: DefaultPolicy) -> Authorizer {
        let rules: Vec<Rule> = rules.iter().flat_map(implied(rules.iter())).collect();
        let of = |resource| {
            rules
                .iter()
                .filter(move |rule: &&Rule| rule.resource == resource)
        };
        let caseless = Resource::ALL.map(|(resource, _)| {
            let differs = resource.ignores_case()
                && of(resource).any(|rule| !is_lower_case(rule.name.as_bytes()));
            differs.then(|| Box::new(RuleTable::new(of(resource), lower_case)))
        });
        Authorizer {
            tables: Resource::ALL.map(|(resource, _)| RuleTable::new(of(resource), str::to_owned)),
            caseless,
            default,
        }
    }

    /// Whether `permission` is granted on `name`.
    pub fn allows(&self, permission: Permission, name: &[u8]) -> bool {
        let (table, caseless) = (
            &self.tables[permission.resource as usize],
            self.caseless[permission.resource as usize].as_deref(),
        );
        let allows = |table: &RuleTable, name: &[u8]| self.decides(permission, table.find(name));
        allows(table, name)
            && match permission.resource.ignores_case() && !is_lower_case(name) {
                true => allows(
                    caseless.unwrap_or(table),
                    lower_case(&String::from_utf8_lossy(name)).as_bytes(),
                ),
                false => caseless.is_none_or(|caseless| allows(caseless, name)),
            }
    }

    /// Whether every name of `resource` may be read, so that a list of them needs no filter.
    pub fn reads_all(&self, resource: Resource) -> bool {
        !self.tables[resource as usize].has_denials && self.allows_by_prefix(resource.read(), b"")
    }

    /// The names of `resource` that may be read.
    pub(super) fn scope(&self, resource: Resource) -> ReadScope {
        if self.reads_all(resource) {
            return ReadScope::ALL;
        }

        let table = &self.tables[resource as usize];
        let all_rules = || self.scope_by(resource, 0..table.exact.len(), 0..table.prefixes.len());
        table.scope.get_or_init(all_rules).clone()
    }

    /// The spellings of the service `name` that may be read.
    pub(super) fn scope_of_service(&self, name: &str) -> ReadScope {
        let resource = Resource::Service;
        let has_other_spellings = self.caseless[resource as usize].is_some() || !name.is_ascii();
        if has_other_spellings || self.reads_all(resource) {
            return self.scope(resource);
        }

        // All rules are in lower case, so one that matches any spelling matches this one.
        let name = name.to_ascii_lowercase().into_bytes();
        let table = &self.tables[resource as usize];
        let longest = table.longest_prefix(&name);
        let prefixes = std::iter::successors(longest, |at| table.prefixes[*at].parent);
        self.scope_by(resource, table.exact_at(&name).into_iter(), prefixes)
    }

    /// The names of `resource` that may be written, among those whose lowercase form `matters`.
    pub(super) fn write_scope(
        &self,
        resource: Resource,
        matters: impl Fn(&str) -> bool,
    ) -> WriteScope {
        let table = &self.tables[resource as usize];
        let caseless = self.caseless[resource as usize].as_deref();

        WriteScope::new([table, caseless.unwrap_or(table)].map(|table| {
            let exact = (0..table.exact.len()).filter(|at| {
                let name = String::from_utf8_lossy(&table.exact[*at].0);
                !name.is_ascii() || matters(&name.to_ascii_lowercase())
            });
            self.allowed_by(
                resource.write(),
                table,
                exact,
                0..table.prefixes.len(),
                false,
            )
        }))
    }

    /// The scope that the rules at these positions give, without those that repeat a less specific one.
    fn scope_by(
        &self,
        resource: Resource,
        exact: impl Iterator<Item = usize>,
        prefixes: impl Iterator<Item = usize>,
    ) -> ReadScope {
        // A rule that repeats another here may still decide in the lowercased table.
        let keeps_all = self.caseless[resource as usize].is_some();
        let table = &self.tables[resource as usize];
        self.allowed_by(resource.read(), table, exact, prefixes, keeps_all)
    }

    fn allowed_by(
        &self,
        permission: Permission,
        table: &RuleTable,
        exact: impl Iterator<Item = usize>,
        prefixes: impl Iterator<Item = usize>,
        keeps_all: bool,
    ) -> ReadScope {
        let allows = |disposition| self.decides(permission, disposition);

        let exact = exact.map(|at| {
            let (name, disposition) = &table.exact[at];
            (RuleScope::Exact, name, *disposition, table.by_prefix(name))
        });
        let prefixes = prefixes.map(|at| {
            let rule = &table.prefixes[at];
            let inherited = rule.parent.map(|at| table.prefixes[at].disposition);
            (RuleScope::Prefix, &rule.prefix, rule.disposition, inherited)
        });

        let mut rules = Vec::new();
        for (scope, name, disposition, inherited) in exact.chain(prefixes) {
            let is_allowed = allows(Some(disposition));
            if keeps_all || is_allowed != allows(inherited) {
                rules.push(ReadRule {
                    scope,
                    name: name.clone(),
                    is_readable: is_allowed,
                });
            }
        }
        ReadScope::new(allows(None), rules)
    }

    /// A key or prefix at or below `prefix` that may not be written; `None` if the whole tree may.
    pub fn unwritable_below<'a>(&'a self, prefix: &'a [u8]) -> Option<&'a [u8]> {
        self.denied_below(Resource::Key.write(), prefix)
    }

    /// The same for any permission on keys.
    pub(super) fn denied_below<'a>(
        &'a self,
        permission: Permission,
        prefix: &'a [u8],
    ) -> Option<&'a [u8]> {
        if !self.allows_by_prefix(permission, prefix) {
            return Some(prefix);
        }
        self.key_rules_below(prefix)
            .find(|(_, disposition)| !disposition.allows(permission.access))
            .map(|(name, _)| name)
    }

    /// Whether some key with `prefix` may be read.
    pub(super) fn reads_any_below(&self, prefix: &[u8]) -> bool {
        let mut rules = self.key_rules_below(prefix);
        self.allows_by_prefix(Resource::Key.read(), prefix)
            || rules.any(|(_, disposition)| disposition.allows(Access::Read))
    }

    fn key_rules_below<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], Disposition)> {
        let table = &self.tables[Resource::Key as usize];
        let exact = table
            .exact
            .iter()
            .map(|(name, disposition)| (&**name, *disposition));
        let prefixes = table.prefixes.iter();
        let prefixes = prefixes.map(|rule| (&*rule.prefix, rule.disposition));

        exact
            .chain(prefixes)
            .filter(move |(name, _)| name.starts_with(prefix))
    }

    fn allows_by_prefix(&self, permission: Permission, name: &[u8]) -> bool {
        self.decides(
            permission,
            self.tables[permission.resource as usize].by_prefix(name),
        )
    }

    fn decides(&self, permission: Permission, rule: Option<Disposition>) -> bool {
        let by_default =
            self.default == DefaultPolicy::Allow && permission.resource != Resource::Acl;
        rule.map_or(by_default, |rule| rule.allows(permission.access))
    }
}

fn is_lower_case(name: &[u8]) -> bool {
    name.iter()
        .all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase())
}

/// Folds final sigma too: Unicode lowercases it to `ς` depending on what follows, which would break prefix matching.
pub(super) fn lower_case(name: &str) -> String {
    let lower = name.to_lowercase();
    if lower.is_ascii() {
        lower
    } else {
        lower.replace('ς', "σ")
    }
}

impl RuleTable {
    fn new<'a>(rules: impl Iterator<Item = &'a Rule>, spell: fn(&str) -> String) -> RuleTable {
        let (mut merged, mut table) = (BTreeMap::new(), RuleTable::default());
        for rule in rules {
            let strongest = merged
                .entry((rule.scope, spell(&rule.name)))
                .or_insert(rule.disposition);
            *strongest = rule.disposition.max(*strongest);
        }
        for ((scope, name), disposition) in merged {
            let name = name.into_bytes().into_boxed_slice();
            table.has_denials |= disposition == Disposition::Deny;
            match scope {
                RuleScope::Exact => table.exact.push((name, disposition)),
                RuleScope::Prefix => table.prefixes.push(PrefixRule {
                    parent: table.longest_prefix(&name),
                    prefix: name,
                    disposition,
                }),
            }
        }
        table
    }

    /// The disposition of the most specific matching rule.
    fn find(&self, name: &[u8]) -> Option<Disposition> {
        self.exact_at(name)
            .map(|at| self.exact[at].1)
            .or_else(|| self.by_prefix(name))
    }

    fn exact_at(&self, name: &[u8]) -> Option<usize> {
        self.exact
            .binary_search_by(|(ruled, _)| (**ruled).cmp(name))
            .ok()
    }

    fn by_prefix(&self, name: &[u8]) -> Option<Disposition> {
        self.longest_prefix(name)
            .map(|at| self.prefixes[at].disposition)
    }

    fn longest_prefix(&self, name: &[u8]) -> Option<usize> {
        // Whatever sorts between a prefix of the name and the name begins with that prefix, too. Example: among `a`,
        // `ab` and `abd`, the last one before `abx` is `abd`. It does not match, but its parent `ab` does.
        let before = self
            .prefixes
            .partition_point(|rule| *rule.prefix <= *name)
            .checked_sub(1);
        std::iter::successors(before, |at| self.prefixes[*at].parent)
            .find(|at| name.starts_with(&self.prefixes[*at].prefix))
    }
}
