//! `/v1/acl/`: bodies and answers about tokens, policies and roles.

mod bodies;
mod shapes;

pub use bodies::{
    AccessQuestion, SentToken, parse_agent_token, parse_bootstrap, parse_policy, parse_questions, parse_role, parse_template_name,
    parse_token,
};
pub use shapes::{AclShape, ExplainedPolicy, Explanation, ReplicationShape, TemplateShape};

/// The answer of an agent with ACLs off, with status 401.
pub const DISABLED: &str = "ACL support disabled";
