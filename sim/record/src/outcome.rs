//! How a request ended, from the client's point of view.

/// Jepsen's `:ok`, `:fail` and `:info`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome<T = ()> {
    /// The server acknowledged the request.
    Ok(T),
    /// The request certainly had no effect.
    Failed,
    /// It may have taken effect, or may still.
    Unknown,
}
