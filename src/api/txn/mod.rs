//! `/v1/txn`: request and response bodies.

mod catalog;
mod kv;
#[cfg(test)]
mod tests;
mod write;

pub use write::{TxnFreshness, write_reply};

use super::ApiError;
use muster_config::definition::{
    self as bodies, DefinitionError, DefinitionValue, Dialect, FieldSpec, Fields, ObjectShape,
    field,
};
use muster_model::SessionId;
use muster_state::txn::TxnError;
use muster_state::{TxnOp, TxnRead};

/// The limits of a transaction.
#[derive(Debug, Clone, Copy)]
pub struct TxnLimits {
    /// Maximum number of operations (`limits.txn_max_ops`).
    pub ops: usize,
    /// Maximum value size in bytes (`limits.kv_max_value_size`).
    pub value: u64,
}

/// A parsed transaction.
#[derive(Debug, Clone, PartialEq)]
pub enum Txn {
    /// Read-only operations.
    Reads(Vec<TxnRead>),
    /// Operations that include at least one write.
    Changes(Vec<TxnOp>),
    /// Rejected before execution, with the invalid operations and their errors.
    Failed(Vec<TxnError>),
}

/// Extra fields that newer and Enterprise clients send.
const OTHERS: &[FieldSpec] = &[field("Namespace", ""), field("Partition", "")];

static OP: ObjectShape = ObjectShape {
    name: "TxnOp",
    fields: &[&[
        field("KV", ""),
        field("Node", ""),
        field("Service", ""),
        field("Check", ""),
        field("Session", ""),
        field("Intention", ""),
    ]],
};

static SESSION_OP: ObjectShape = ObjectShape {
    name: "SessionOp",
    fields: &[&[field("Verb", ""), field("Session", "")]],
};
static SESSION: ObjectShape = ObjectShape {
    name: "Session",
    fields: &[&[field("ID", ""), field("Node", "")], OTHERS],
};

/// Why an operation is invalid.
enum OperationError {
    /// The whole body is rejected.
    Body(ApiError),
    /// The transaction is rejected without being executed.
    Op(String),
    /// A write that fails during execution; the other operations are still evaluated.
    Change(String),
    /// Like `Change`, for a read.
    Read(String),
}

impl From<ApiError> for OperationError {
    fn from(error: ApiError) -> OperationError {
        OperationError::Body(error)
    }
}

fn unread(error: DefinitionError) -> OperationError {
    OperationError::Body(failed_to_parse(&error.named()))
}

fn failed_to_parse(why: &str) -> ApiError {
    ApiError::bad_request(format!("Failed to parse body: {why}"))
}

/// Classifies a catalog row's error: a malformed row rejects the body, a validation failure fails only its operation.
fn of_row(error: ApiError) -> OperationError {
    match error.status {
        400 => OperationError::Body(failed_to_parse(
            error.text.trim_start_matches("Request decode failed: "),
        )),
        _ => OperationError::Op(error.text.into_owned()),
    }
}

fn open<'a>(
    value: &'a DefinitionValue,
    shape: &'static ObjectShape,
) -> Result<Fields<'a>, OperationError> {
    Fields::open(value, shape, Dialect::Http, String::new()).map_err(unread)
}

/// Opens an object that may have [`OTHERS`], and rejects any namespace but the default one.
fn open_spaced<'a>(
    value: &'a DefinitionValue,
    shape: &'static ObjectShape,
) -> Result<Fields<'a>, OperationError> {
    let fields = open(value, shape)?;
    bodies::refuse_enterprise(&fields).map_err(unread)?;
    Ok(fields)
}

fn text(fields: &Fields<'_>, name: &'static str) -> Result<String, OperationError> {
    fields.text(name).map_err(unread)
}

fn unsigned(fields: &Fields<'_>, name: &'static str) -> Result<u64, OperationError> {
    Ok(fields.unsigned(name).map_err(unread)?.unwrap_or(0))
}

/// Reads the body of a transaction.
///
/// # Errors
/// 400 for a malformed body, 413 if a limit is exceeded.
pub fn parse(body: &[u8], bounds: TxnLimits) -> Result<Txn, ApiError> {
    let value = bodies::parse(body).map_err(|error| failed_to_parse(&error.text))?;
    let DefinitionValue::List(items) = &value else {
        return Err(failed_to_parse(&format!(
            "json: cannot unmarshal {} into Go value of type api.TxnOps",
            value.json_kind()
        )));
    };
    if items.len() > bounds.ops {
        let text = format!(
            "Transaction contains too many operations ({} > {})",
            items.len(),
            bounds.ops
        );
        return Err(ApiError::new(413, text));
    }
    let (mut ops, mut errors) = (Vec::with_capacity(items.len()), Vec::new());
    for (at, item) in (0..).zip(items) {
        match operation(item, bounds) {
            Ok(None) => {}
            Ok(Some(op)) => ops.push(op),
            Err(OperationError::Body(error)) => return Err(error),
            Err(OperationError::Op(what)) => errors.push(TxnError { op: at, what }),
            Err(OperationError::Change(what)) => ops.push(TxnOp::Refused { what }),
            Err(OperationError::Read(what)) => ops.push(TxnOp::Read(TxnRead::Refused { what })),
        }
    }
    Ok(if errors.is_empty() {
        sorted(ops)
    } else {
        Txn::Failed(errors)
    })
}

/// Classifies the transaction as read-only or writing.
fn sorted(ops: Vec<TxnOp>) -> Txn {
    let is_read = |op: &TxnOp| matches!(op, TxnOp::Read(_));
    if !ops.iter().all(is_read) {
        return Txn::Changes(ops);
    }
    let read = |op| match op {
        TxnOp::Read(read) => Some(read),
        TxnOp::Kv(_) | TxnOp::Catalog(_) | TxnOp::DestroySession { .. } | TxnOp::Refused { .. } => {
            None
        }
    };
    Txn::Reads(ops.into_iter().filter_map(read).collect())
}

/// One operation; `None` if the object names none.
fn operation(item: &DefinitionValue, bounds: TxnLimits) -> Result<Option<TxnOp>, OperationError> {
    if matches!(item, DefinitionValue::Null) {
        return Ok(None);
    }
    let fields = open(item, &OP)?;
    if let Some(value) = fields.given("KV") {
        return kv::operation(value, bounds.value).map(Some);
    }
    if let Some(value) = fields.given("Node") {
        return catalog::node(value).map(Some);
    }
    if let Some(value) = fields.given("Service") {
        return catalog::service(value).map(Some);
    }
    if let Some(value) = fields.given("Check") {
        return catalog::check(value).map(Some);
    }
    match (fields.given("Session"), fields.given("Intention")) {
        (Some(value), _) => session(value).map(Some),
        (None, Some(_)) => Err(OperationError::Op(
            "Connect must be enabled in order to use this endpoint".to_owned(),
        )),
        (None, None) => Ok(None),
    }
}

fn session(value: &DefinitionValue) -> Result<TxnOp, OperationError> {
    let fields = open(value, &SESSION_OP)?;
    let verb = text(&fields, "Verb")?;
    if verb != "delete" {
        return Err(OperationError::Change(format!(
            "unknown Session verb {}",
            muster_model::quote(&verb)
        )));
    }
    let id = match fields.given("Session") {
        Some(session) => text(&open_spaced(session, &SESSION)?, "ID")?,
        None => String::new(),
    };
    let id = SessionId::parse(&id).map_err(|error| OperationError::Change(error.to_string()))?;
    Ok(TxnOp::DestroySession { id })
}
