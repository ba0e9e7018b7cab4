//! Domain names in wire format (RFC 1035 section 3.1): length-prefixed labels, ending with the empty root label.

use std::fmt;

/// Maximum length of a name, in bytes.
pub const MAX_NAME_LEN: usize = 255;
/// Maximum length of a label, in bytes.
const MAX_LABEL_LEN: usize = 63;

/// A borrowed, uncompressed name: labels of 1 to 63 bytes and the root's, 255 bytes at most. Case is preserved, but
/// ignored for ASCII letters in comparisons (RFC 4343).
#[derive(Clone, Copy)]
pub struct Name<'a>(&'a [u8]);

impl<'a> Name<'a> {
    /// The root.
    pub const ROOT: Name<'static> = Name(&[0]);

    /// Parses the name at the start of `bytes`. `None` if it is truncated, too long, or compressed, which a message's
    /// first name cannot be.
    pub fn read(bytes: &'a [u8]) -> Option<Name<'a>> {
        let mut at = 0;
        loop {
            let length = usize::from(*bytes.get(at)?);
            if length > MAX_LABEL_LEN {
                return None;
            }
            at += 1 + length;
            if at > MAX_NAME_LEN {
                return None;
            }
            if length == 0 {
                return Some(Name(&bytes[..at]));
            }
        }
    }

    /// The wire format.
    pub const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Its labels without the root's, from the left.
    pub fn labels(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let (&length, behind) = rest.split_first()?;
            let (label, next) = behind.split_at_checked(usize::from(length))?;
            rest = next;
            (length > 0).then_some(label)
        })
    }

    /// The byte offset at which `domain` starts, if this name equals it or is a subdomain.
    pub fn offset_of(self, domain: Name<'_>) -> Option<usize> {
        let offset = self.0.len().checked_sub(domain.0.len())?;
        if !self.0[offset..].eq_ignore_ascii_case(domain.0) {
            return None;
        }
        // Walk label by label: a label's bytes may happen to look like the domain.
        let mut at = 0;
        while at < offset {
            at += 1 + usize::from(self.0[at]);
        }
        (at == offset).then_some(offset)
    }

    /// An owned copy.
    pub fn to_owned(self) -> OwnedName {
        OwnedName(self.0.into())
    }
}

impl PartialEq for Name<'_> {
    fn eq(&self, other: &Name<'_>) -> bool {
        self.0.eq_ignore_ascii_case(other.0)
    }
}

impl Eq for Name<'_> {}

/// As zone files write it, with the final dot; dots, backslashes and bytes that are not printable are escaped (RFC 1035
/// section 5.1).
impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for label in self.labels() {
            for &byte in label {
                match byte {
                    b'.' | b'\\' => write!(f, "\\{}", char::from(byte))?,
                    b'!'..=b'~' => write!(f, "{}", char::from(byte))?,
                    _ => write!(f, "\\{byte:03}")?,
                }
            }
            f.write_str(".")?;
        }
        if self.0.len() == 1 {
            f.write_str(".")
        } else {
            Ok(())
        }
    }
}

impl fmt::Debug for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An owned [`Name`].
#[derive(Clone, PartialEq, Eq)]
pub struct OwnedName(Box<[u8]>);

impl OwnedName {
    /// Parses a dotted name, with or without the final dot. `None` for an empty label, a label over 63 bytes, or an
    /// overlong name. Escapes are not interpreted: `text` is a host name from a configuration or registration.
    pub fn parse(text: &str) -> Option<OwnedName> {
        let mut wire = Vec::with_capacity(text.len() + 2);
        push_text(&mut wire, text)?;
        OwnedName::from_labels(wire)
    }

    /// Terminates pushed labels with the root label.
    pub(super) fn from_labels(mut labels: Vec<u8>) -> Option<OwnedName> {
        labels.push(0);
        (labels.len() <= MAX_NAME_LEN).then(|| OwnedName(labels.into_boxed_slice()))
    }

    /// Borrows it as a [`Name`].
    pub fn as_name(&self) -> Name<'_> {
        Name(&self.0)
    }

    /// Replaces everything from byte `offset` on with `domain`. `None` if the result is too long.
    pub(super) fn moved(&self, offset: usize, domain: Name<'_>) -> Option<OwnedName> {
        let moved = [&self.0[..offset], domain.as_bytes()].concat();
        (moved.len() <= MAX_NAME_LEN).then(|| OwnedName(moved.into_boxed_slice()))
    }

    /// The same name in lower case.
    pub(super) fn to_folded(&self) -> OwnedName {
        OwnedName(self.0.to_ascii_lowercase().into_boxed_slice())
    }
}

impl fmt::Display for OwnedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_name().fmt(f)
    }
}

impl fmt::Debug for OwnedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Appends one label. `None`, with nothing appended, if it is invalid.
pub(super) fn push_label(to: &mut Vec<u8>, label: &[u8]) -> Option<()> {
    if label.is_empty() || label.len() > MAX_LABEL_LEN {
        return None;
    }
    to.push(label.len() as u8);
    to.extend_from_slice(label);
    Some(())
}

/// Appends dot-separated labels, without the root. On `None` (invalid or too long), the caller must discard what was
/// appended.
pub(super) fn push_text(to: &mut Vec<u8>, text: &str) -> Option<()> {
    let text = text.strip_suffix('.').unwrap_or(text);
    if text.len() + 2 > MAX_NAME_LEN {
        return None;
    }
    text.split('.')
        .try_for_each(|label| push_label(to, label.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::{Name, OwnedName};

    fn name(text: &str) -> OwnedName {
        OwnedName::parse(text).unwrap()
    }

    #[test]
    fn a_name_is_read_up_to_its_root_and_no_further() {
        let bytes = b"\x03web\x06consul\x00\x00\x01";
        let read = Name::read(bytes).unwrap();
        assert_eq!(
            (read.as_bytes().len(), read.to_string()),
            (12, "web.consul.".to_owned())
        );
        assert_eq!(
            read.labels().collect::<Vec<_>>(),
            [b"web".as_slice(), b"consul"]
        );
        assert_eq!(
            (Name::ROOT.to_string(), Name::ROOT.labels().count()),
            (".".to_owned(), 0)
        );
    }

    #[test]
    fn names_that_are_cut_off_compressed_or_too_long_are_none() {
        for bytes in [
            b"".as_slice(),
            b"\x03we",
            b"\x03web",
            b"\xC0\x0C",
            b"\x01a\xC0\x00",
            b"\x40a",
            b"\x80\x00",
        ] {
            assert!(Name::read(bytes).is_none(), "{bytes:?}");
        }
        let longest: Vec<u8> = [
            [&[63][..], &[b'x'; 63]].concat().repeat(3),
            [&[61][..], &[b'x'; 61]].concat(),
            vec![0],
        ]
        .concat();
        assert_eq!(
            Name::read(&longest).map(|name| name.as_bytes().len()),
            Some(255)
        );
        let longer: Vec<u8> = [
            [&[63][..], &[b'x'; 63]].concat().repeat(3),
            [&[62][..], &[b'x'; 62]].concat(),
            vec![0],
        ]
        .concat();
        assert!(Name::read(&longer).is_none());
    }

    #[test]
    fn a_domain_is_found_whatever_its_case_but_only_between_labels() {
        let domain = name("consul");
        let at = |text: &str| name(text).as_name().offset_of(domain.as_name());
        assert_eq!(
            (
                at("web.CONSUL."),
                at("consul"),
                at("consul.web"),
                at("xconsul")
            ),
            (Some(4), Some(0), None, None)
        );
        // One label that ends with the bytes of the domain.
        assert_eq!(
            Name::read(b"\x08a\x06consul\x00")
                .unwrap()
                .offset_of(domain.as_name()),
            None
        );
    }

    #[test]
    fn text_that_is_no_name_is_refused() {
        assert!(
            [
                "",
                ".",
                "a..b",
                ".a",
                &"x".repeat(64),
                &"a.".repeat(127),
                &"x.".repeat(200)
            ]
            .iter()
            .all(|text| OwnedName::parse(text).is_none() || *text == "a.".repeat(127))
        );
        assert_eq!(
            OwnedName::parse(&"a.".repeat(127)).map(|name| name.as_name().as_bytes().len()),
            Some(255)
        );
    }

    #[test]
    fn what_is_not_printable_is_escaped() {
        assert_eq!(
            Name::read(b"\x04a.\\ \x01\xff\x00").unwrap().to_string(),
            "a\\.\\\\\\032.\\255."
        );
    }
}
