//! The last steps for every response: common headers and gzip.

use super::answer::AnswerBody;
use super::gzip::gzip;
use super::reply::HttpReply;
use super::settings::HttpSettings;
use crate::support::side_threads::SideThreads;
use arc_swap::ArcSwap;
use http_body_util::Full;
use hyper::body::Body;
use hyper::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, DATE, HeaderMap, HeaderName, HeaderValue, VARY,
};
use muster_api::date::http_date;
use muster_config::DefaultPolicy;
use muster_model::Timestamp;
use muster_runtime::Runtime;
use std::sync::Arc;

const DEFAULT_ACL_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
/// A body that fits in one packet is not compressed.
pub(super) const COMPRESS_FROM: usize = 1_400;
/// A larger body is compressed on a side thread.
pub(super) const COMPRESS_APART_FROM: usize = 64 * 1_024;

/// The `Date` header, cached for a second.
#[derive(Debug)]
pub(super) struct DateHeader(ArcSwap<(u64, HeaderValue)>);

impl DateHeader {
    pub(super) fn new() -> DateHeader {
        DateHeader(ArcSwap::from_pointee(Self::made(0)))
    }

    fn made(seconds: u64) -> (u64, HeaderValue) {
        (
            seconds,
            HeaderValue::from_str(&http_date(seconds)).expect("a date is ASCII"),
        )
    }

    pub(super) fn at(&self, now: Timestamp) -> HeaderValue {
        let seconds = now.as_unix_nanos() / 1_000_000_000;
        let current = self.0.load();
        if current.0 == seconds {
            return current.1.clone();
        }
        let made = Self::made(seconds);
        let header = made.1.clone();
        self.0.store(Arc::new(made));
        header
    }
}

/// Adds the headers that every response has.
pub(super) fn add_headers(
    reply: &mut HttpReply,
    settings: &HttpSettings,
    policy: DefaultPolicy,
    date: HeaderValue,
) {
    let headers = reply.headers_mut();
    headers.insert(DATE, date);
    headers.insert(VARY, const { HeaderValue::from_static("Accept-Encoding") });
    headers.insert(
        DEFAULT_ACL_POLICY,
        HeaderValue::from_static(policy.as_str()),
    );
    for (name, value) in &settings.live.load().response_headers {
        headers.insert(name.clone(), value.clone());
    }
}

/// Whether `Accept-Encoding` lists gzip with a nonzero weight.
pub(super) fn takes_gzip(headers: &HeaderMap) -> bool {
    let weightless = |weight: &str| {
        weight
            .trim()
            .strip_prefix("q=")
            .is_some_and(|q| q.parse().is_ok_and(|q: f32| q <= 0.0))
    };
    let values = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        name.trim().eq_ignore_ascii_case("gzip") && !weightless(weight)
    })
}

/// Compresses the body if it is large enough.
pub(super) async fn compress<R: Runtime>(reply: HttpReply, threads: &SideThreads) -> HttpReply {
    let length = reply.body().size_hint().lower() as usize;
    if length < COMPRESS_FROM || reply.headers().contains_key(CONTENT_ENCODING) {
        return reply;
    }
    let (mut parts, AnswerBody::Whole(body)) = reply.into_parts() else {
        unreachable!("only a whole body has a length")
    };
    let Ok(plain) = http_body_util::BodyExt::collect(body)
        .await
        .map(http_body_util::Collected::to_bytes);
    let packed = if length < COMPRESS_APART_FROM {
        Some(gzip(&plain))
    } else {
        let plain = plain.clone();
        Box::pin(threads.run::<R, _>(true, move || gzip(&plain)))
            .await
            .ok()
    };
    let body = match packed {
        Some(packed) => {
            parts
                .headers
                .insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            packed
        }
        None => plain,
    };
    HttpReply::from_parts(parts, AnswerBody::Whole(Full::new(body)))
}

#[cfg(test)]
mod tests {
    use super::{DateHeader, takes_gzip};
    use hyper::HeaderMap;
    use muster_model::Timestamp;

    fn takes(values: &[&'static str]) -> bool {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append("accept-encoding", value.parse().unwrap());
        }
        takes_gzip(&headers)
    }

    #[test]
    fn gzip_is_taken_when_it_is_named_with_a_weight() {
        assert!(takes(&["gzip"]) && takes(&["deflate, gzip;q=0.5"]) && takes(&["br", "GZIP"]));
        assert!(
            !takes(&[])
                && !takes(&["identity"])
                && !takes(&["gzip;q=0"])
                && !takes(&["xgzip"])
                && !takes(&["*"])
        );
    }

    #[test]
    fn the_date_follows_the_clock_either_way() {
        let date = DateHeader::new();
        let at = |seconds: u64| {
            date.at(Timestamp::from_unix_nanos(
                seconds * 1_000_000_000 + 999_999_999,
            ))
            .to_str()
            .unwrap()
            .to_owned()
        };
        assert_eq!(at(784_111_777), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(at(784_111_778), "Sun, 06 Nov 1994 08:49:38 GMT");
        assert_eq!(at(784_111_777), "Sun, 06 Nov 1994 08:49:37 GMT");
    }
}
