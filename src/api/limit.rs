//! Size limits of request bodies.

use super::ApiError;

/// Allowance for a transaction's verbs and keys on top of its largest value, in bytes.
const BESIDE_VALUE: u64 = 64 * 1_024;

/// The size limit of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyLimit {
    /// Maximum size, in bytes.
    pub bytes: u64,
    /// Where raising the limit is documented; `None` if it is fixed.
    setting: Option<&'static str>,
}

impl BodyLimit {
    /// A limit that is not configurable.
    pub const fn fixed(bytes: u64) -> BodyLimit {
        BodyLimit {
            bytes,
            setting: None,
        }
    }

    /// The limit of a KV value, `limits.kv_max_value_size`.
    pub const fn of_value(bytes: u64) -> BodyLimit {
        BodyLimit {
            bytes,
            setting: Some("https://www.consul.io/docs/agent/options.html#kv_max_value_size"),
        }
    }

    /// The limit of a transaction, `limits.txn_max_req_len`, raised if necessary to fit one base64-encoded KV value of
    /// maximum size.
    pub const fn of_txn(bytes: u64, longest_value: u64) -> BodyLimit {
        let with_value = longest_value
            .div_ceil(3)
            .saturating_mul(4)
            .saturating_add(BESIDE_VALUE);
        let bytes = if bytes > with_value {
            bytes
        } else {
            with_value
        };
        BodyLimit {
            bytes,
            setting: Some("https://www.consul.io/docs/agent/options.html#txn_max_req_len"),
        }
    }

    /// The error for a body of `length` bytes.
    pub fn refusal(self, length: u64) -> ApiError {
        let see = self
            .setting
            .map(|page| format!(" See {page}."))
            .unwrap_or_default();
        ApiError::new(
            413,
            format!(
                "Request body({length} bytes) too large, max size: {} bytes.{see}",
                self.bytes
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::BodyLimit;

    #[test]
    fn a_refusal_names_the_setting_that_bounds_the_body_and_no_other() {
        let text = |limit: BodyLimit| limit.refusal(9).text.into_owned();
        assert_eq!(
            text(BodyLimit::fixed(8)),
            "Request body(9 bytes) too large, max size: 8 bytes."
        );
        assert_eq!(
            (
                BodyLimit::of_txn(9, 9).bytes,
                BodyLimit::of_txn(1 << 20, 9).bytes
            ),
            (12 + 65_536, 1 << 20)
        );
        let page = "https://www.consul.io/docs/agent/options.html#kv_max_value_size";
        assert_eq!(
            text(BodyLimit::of_value(8)),
            format!("Request body(9 bytes) too large, max size: 8 bytes. See {page}.")
        );
    }
}
