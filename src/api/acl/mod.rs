//! `/v1/acl/`: request and response bodies for tokens, policies and roles.

mod bodies;
mod shapes;

pub use bodies::{
    AccessQuestion, SentToken, parse_agent_token, parse_bootstrap, parse_policy, parse_questions, parse_role, parse_template_name,
    parse_token,
};
pub use shapes::{AclShape, ExplainedPolicy, Explanation, ReplicationShape, TemplateShape};

/// Body of the 401 response when ACLs are disabled.
pub const DISABLED: &str = "ACL support disabled";
