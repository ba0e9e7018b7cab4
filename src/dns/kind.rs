//! Types of records and response codes (IANA "Domain Name System (DNS) Parameters").

/// A query type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordType {
    /// An IPv4 address.
    A,
    /// A name server of the zone.
    Ns,
    /// An alias.
    Cname,
    /// The zone's start of authority.
    Soa,
    /// The name of an address, or an entry of a list (RFC 6763).
    Ptr,
    /// Text.
    Txt,
    /// An IPv6 address.
    Aaaa,
    /// A service location (RFC 2782).
    Srv,
    /// A service binding (RFC 9460).
    Svcb,
    /// SVCB for HTTP.
    Https,
    /// All types.
    Any,
    /// A type that we never serve.
    Other(u16),
}

const KINDS: [(RecordType, u16); 11] = [
    (RecordType::A, 1),
    (RecordType::Ns, 2),
    (RecordType::Cname, 5),
    (RecordType::Soa, 6),
    (RecordType::Ptr, 12),
    (RecordType::Txt, 16),
    (RecordType::Aaaa, 28),
    (RecordType::Srv, 33),
    (RecordType::Svcb, 64),
    (RecordType::Https, 65),
    (RecordType::Any, 255),
];

impl RecordType {
    /// Converts from the wire value.
    pub fn of(number: u16) -> RecordType {
        KINDS
            .iter()
            .find(|(_, known)| *known == number)
            .map_or(RecordType::Other(number), |(kind, _)| *kind)
    }

    /// The wire value.
    pub const fn number(self) -> u16 {
        match self {
            RecordType::A => 1,
            RecordType::Ns => 2,
            RecordType::Cname => 5,
            RecordType::Soa => 6,
            RecordType::Ptr => 12,
            RecordType::Txt => 16,
            RecordType::Aaaa => 28,
            RecordType::Srv => 33,
            RecordType::Svcb => 64,
            RecordType::Https => 65,
            RecordType::Any => 255,
            RecordType::Other(number) => number,
        }
    }

    /// Whether this is a meta type, such as a zone transfer, OPT or TSIG, rather than a type of data.
    pub(super) const fn is_operation(self) -> bool {
        matches!(self, RecordType::Other(0 | 41 | 249..=254))
    }
}

/// A response code (RFC 1035 section 4.1.1, RFC 6891 section 9).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rcode {
    /// The name exists.
    NoError,
    /// The query is malformed.
    FormErr,
    /// The catalog or the recursors were unreachable.
    ServFail,
    /// There is no such name.
    NxDomain,
    /// The operation is not implemented.
    NotImp,
    /// We do not serve this name.
    Refused,
    /// The EDNS version is not 0.
    BadVers,
    /// A valid server cookie is required (RFC 7873 section 5.3).
    BadCookie,
}

impl Rcode {
    /// The 12-bit wire value.
    pub const fn number(self) -> u16 {
        match self {
            Rcode::NoError => 0,
            Rcode::FormErr => 1,
            Rcode::ServFail => 2,
            Rcode::NxDomain => 3,
            Rcode::NotImp => 4,
            Rcode::Refused => 5,
            Rcode::BadVers => 16,
            Rcode::BadCookie => 23,
        }
    }

    /// The mnemonic that tools such as `dig` show.
    pub const fn as_str(self) -> &'static str {
        match self {
            Rcode::NoError => "NOERROR",
            Rcode::FormErr => "FORMERR",
            Rcode::ServFail => "SERVFAIL",
            Rcode::NxDomain => "NXDOMAIN",
            Rcode::NotImp => "NOTIMP",
            Rcode::Refused => "REFUSED",
            Rcode::BadVers => "BADVERS",
            Rcode::BadCookie => "BADCOOKIE",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KINDS, RecordType};

    #[test]
    fn kinds_and_numbers_belong_together() {
        assert!(
            KINDS
                .iter()
                .all(|(kind, number)| kind.number() == *number && RecordType::of(*number) == *kind)
        );
        assert!((0..=u16::MAX).all(|number| RecordType::of(number).number() == number));
        assert!(RecordType::of(252).is_operation() && !RecordType::of(15).is_operation());
    }
}
