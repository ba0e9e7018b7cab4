//! Floor 0: the language of access control. Rules are parsed, merged, and asked whether they allow something.
//!
//! A token's policies, those of its roles and its templated policies make a [`Grant`]. A grant is compiled once into
//! [`Rights`], which answer a question without an allocation.

mod authorizer;
mod grant;
mod permission;
mod rights;
mod rules;
mod template;
#[cfg(test)]
mod tests;

pub use authorizer::Authorizer;
pub use grant::{Grant, GrantedPolicy, RuleMatch};
pub use permission::{Access, Permission, Resource};
pub use rights::{Denial, Rights};
pub use rules::{Disposition, Rule, RuleScope, RulesError, UnknownWords, parse_rules};
pub use template::PolicyTemplate;

use crate::model::AclId;

/// The built-in policy that allows everything.
pub const GLOBAL_MANAGEMENT: AclId = AclId::from_u128(1);
/// The built-in policy that allows every read.
pub const GLOBAL_READ_ONLY: AclId = AclId::from_u128(2);
/// The accessor of the token that stands for requests without one.
pub const ANONYMOUS_TOKEN: AclId = AclId::from_u128(2);
