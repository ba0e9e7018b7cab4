//! Cloud auto-join without I/O: the requests to each provider's API, and the parsers of responses and credentials.
//!
//! No error quotes a response or a file, since they hold credentials. [`CloudRequest::refusal`] is the one exception,
//! and removes the request's own.

pub mod aws;
pub mod aws_profile;
pub mod azure;
pub mod google;
pub mod hosting;
pub mod kubeconfig;
pub mod kubernetes;
mod request;
mod sigv4;
pub mod srv;
#[cfg(test)]
mod tests;
mod xml;

pub use request::{CloudRequest, RequestBody, base_url, proxy_for};
pub use sigv4::AwsCredentials;

use request::escape;
use serde_json::Value;

/// One page of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CloudPage {
    /// Addresses, or IDs for a further request.
    pub items: Vec<String>,
    /// The cursor of the next page.
    pub next: Option<String>,
}

/// How a request names a later page.
#[derive(Debug, Clone, Copy)]
enum PageCursor {
    /// As this query parameter.
    Query(&'static str),
    /// As this field of its body.
    Body(&'static str),
    /// The cursor is the page's URL.
    Link,
}

type PageParser = Box<dyn Fn(&[u8]) -> Result<CloudPage, String> + Send + Sync>;

/// A list in a provider's API: how to request its pages, and how to read them.
pub struct CloudList {
    first: CloudRequest,
    cursor: PageCursor,
    parse: PageParser,
}

impl CloudList {
    /// A list whose pages are JSON objects.
    fn of_json(
        first: CloudRequest,
        cursor: PageCursor,
        read: impl Fn(&Value) -> CloudPage + Send + Sync + 'static,
    ) -> CloudList {
        CloudList {
            first,
            cursor,
            parse: Box::new(move |body| json(body).map(|page| read(&page))),
        }
    }

    /// The request for the first page, or for the one at `cursor`.
    ///
    /// # Errors
    /// A link to another host, which must not get the credentials.
    pub fn request(&self, cursor: Option<&str>) -> Result<CloudRequest, String> {
        let mut request = self.first.clone();
        let Some(cursor) = cursor else {
            return Ok(request);
        };
        match (self.cursor, &mut request.body) {
            (PageCursor::Body(name), RequestBody::Form(fields)) => {
                fields.push((name, cursor.to_owned()))
            }
            (PageCursor::Body(name), RequestBody::Json(object)) => object[name] = cursor.into(),
            (PageCursor::Query(name) | PageCursor::Body(name), _) => {
                return Ok(request.query(name, Some(cursor)));
            }
            (PageCursor::Link, _) => {
                request.url = cursor.to_owned();
                if request.origin() != self.first.origin() {
                    return Err("the link to the next page leads to another host".to_owned());
                }
            }
        }
        Ok(request)
    }

    /// Reads the body of a successful response.
    ///
    /// # Errors
    /// If it is not a page of this list.
    pub fn parse(&self, body: &[u8]) -> Result<CloudPage, String> {
        (self.parse)(body)
    }
}

/// Parses a JSON object.
///
/// # Errors
/// The place of a syntax error.
pub fn json(body: &[u8]) -> Result<Value, String> {
    match serde_json::from_slice(body) {
        Ok(object @ Value::Object(_)) => Ok(object),
        Ok(_) => Err("expected a JSON object".to_owned()),
        Err(error) => Err(format!(
            "invalid JSON at line {}, column {}",
            error.line(),
            error.column()
        )),
    }
}

/// The string at a JSON pointer.
///
/// # Errors
/// If it is absent or empty.
pub fn required(object: &Value, pointer: &str) -> Result<String, String> {
    owned(object, pointer).ok_or_else(|| format!("{} is missing", pointer.trim_start_matches('/')))
}

/// The string at a JSON pointer, unless it is empty.
fn text<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value
        .pointer(pointer)?
        .as_str()
        .filter(|text| !text.is_empty())
}

fn owned(value: &Value, pointer: &str) -> Option<String> {
    text(value, pointer).map(str::to_owned)
}

/// The elements of the array at a JSON pointer. APIs omit empty arrays.
fn elements<'a>(value: &'a Value, pointer: &str) -> std::slice::Iter<'a, Value> {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[][..], Vec::as_slice)
        .iter()
}
