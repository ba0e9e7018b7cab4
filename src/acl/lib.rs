//! Layer 0: the ACL rule language: parsing, merging and authorization.
//!
//! This crate is sans-IO, and may use `muster-model` and `muster-config`.
//!
//! A token's policies, roles and templated policies resolve to a [`Grant`]. A grant is compiled once into [`Rights`],
//! which authorize without allocating.

mod authorizer;
mod compiled;
mod grant;
mod permission;
mod rights;
mod rules;
mod scope;
mod template;
#[cfg(test)]
mod tests;

pub use authorizer::Authorizer;
pub use compiled::{CompiledPolicies, PolicyTexts};
pub use grant::{Grant, GrantedPolicy, RuleMatch};
pub use permission::{Access, Permission, Resource};
pub use rights::{Denial, Rights};
pub use rules::{
    Disposition, Rule, RuleScope, RulesError, UnknownWords, ignored_tenancy, parse_rules,
    translate_legacy_rules, write_rules,
};
pub use scope::{ReadScope, WriteScope};
pub use template::PolicyTemplate;

use muster_model::AclId;

/// The built-in policy that allows everything.
pub const GLOBAL_MANAGEMENT: AclId = AclId::from_u128(1);
/// The built-in policy that allows every read.
pub const GLOBAL_READ_ONLY: AclId = AclId::from_u128(2);
/// Accessor of the token used for requests that carry none.
pub const ANONYMOUS_TOKEN: AclId = AclId::from_u128(2);
