//! `/v1/acl/`: request and response bodies for tokens, policies, roles and auth methods.

mod auth;
mod bodies;
mod shapes;

pub use auth::{AuthShape, expanded_token, parse_auth_method, parse_binding_rule, parse_login};
pub use bodies::{
    AccessQuestion, SentToken, parse_agent_token, parse_bootstrap, parse_policy, parse_questions,
    parse_role, parse_template_name, parse_token, parse_token_update,
};
pub use shapes::{AclShape, ExplainedPolicy, Explanation, ReplicationShape, TemplateShape};

/// Body of the 401 response when ACLs are disabled.
pub const DISABLED: &str = "ACL support disabled";
