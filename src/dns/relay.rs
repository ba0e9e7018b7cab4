//! Relays a recursor's response to the client.

use super::edns::Opt;
use super::kind::Rcode;
use super::name::Name;
use super::request::{DnsRequest, HEADER, OPT, RawRecord};
use hickory_proto::serialize::binary::BinDecoder;

/// Rewrites a recursor's response for `request`: restores the client's ID, sets RA, and clears AD, since we validated
/// nothing. EDNS is hop-by-hop (RFC 6891 section 6.2.6), so the recursor's OPT is replaced by ours if the client sent
/// one. A response that exceeds the client's limit is truncated.
pub fn relay(reply: &mut Vec<u8>, request: &DnsRequest<'_>) {
    reply[..2].copy_from_slice(&request.id.to_be_bytes());
    reply[3] = reply[3] & !0x20 | 0x80;
    take_opt(reply);
    let opt = request.edns.map(|edns| Opt {
        udp_size: edns.udp_size,
        rcode: 0,
        dnssec_ok: edns.dnssec_ok,
        subnet: edns.subnet.map(|subnet| (subnet, 0)),
        cookie: request.cookie,
        explained: None,
    });
    if reply.len() + opt.map_or(0, |opt| opt.len()) > request.limit() {
        cut_short(reply);
    }
    if let Some(opt) = opt {
        opt.write(reply);
        count(reply, 10, 1);
    }
}

/// Reduces a message to its header and question, and sets TC.
pub fn cut_short(message: &mut Vec<u8>) {
    let end = question_end(message);
    message.truncate(end.unwrap_or(HEADER));
    message[2] |= 0x02;
    message[4..HEADER].fill(0);
    message[5] = u8::from(end.is_some());
}

/// SERVFAIL for `query`, made from nothing but its header and question. `None` if it is not a query.
pub fn server_failure(query: &[u8]) -> Option<Vec<u8>> {
    if query.len() < HEADER || query[2] & 0x80 != 0 {
        return None;
    }

    let mut reply = query.to_vec();
    cut_short(&mut reply);
    // QR is set, the opcode and RD are copied, and the other flags are cleared.
    reply[2] = 0x80 | (query[2] & 0x79);
    reply[3] = Rcode::ServFail.number() as u8;
    Some(reply)
}

/// Where the question section of a message with one question ends.
fn question_end(message: &[u8]) -> Option<usize> {
    let name = Name::read(message.get(HEADER..).filter(|_| message[4..6] == [0, 1])?)?;
    Some(HEADER + name.as_bytes().len() + 4).filter(|end| *end <= message.len())
}

/// Removes the OPT record and everything after it: compression pointers there could break, and additional records are
/// optional. A malformed message is passed on unchanged.
fn take_opt(message: &mut Vec<u8>) {
    let number = |at: usize| u32::from(u16::from_be_bytes([message[at], message[at + 1]]));
    let (before, additional) = (number(6) + number(8), number(10));
    let mut decoder = BinDecoder::new(message);
    if question_end(message).is_none_or(|end| decoder.read_slice(end).is_err()) {
        return;
    }

    for at in 0..before + additional {
        let begun = decoder.index();
        let Some(record) = RawRecord::read(&mut decoder) else {
            return;
        };
        if at >= before && record.kind == OPT {
            message.truncate(begun);
            count(message, 10, at as i32 - (before + additional) as i32);
            return;
        }
    }
}

/// Adjusts the section count at offset `at`.
fn count(message: &mut [u8], at: usize, by: i32) {
    let count = i32::from(u16::from_be_bytes([message[at], message[at + 1]])) + by;
    message[at..at + 2].copy_from_slice(&(count as u16).to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::{cut_short, relay};
    use crate::{DnsRequest, Transport};

    const QUERY: &[u8] = b"\xab\xcd\x01\x00\0\x01\0\0\0\0\0\0\x03www\x07example\0\0\x01\0\x01";
    const OPT: &[u8] = b"\0\0\x29\x04\xd0\0\0\x80\0\0\0";
    const ADDRESS: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x05\0\x04\x0a\0\0\x01";

    /// A response with these section counts, and an ID that differs from the client's.
    fn reply(answers: u8, additional: u8, records: &[&[u8]]) -> Vec<u8> {
        let mut reply = [QUERY, &records.concat()].concat();
        (reply[0], reply[1], reply[2], reply[3], reply[7], reply[11]) =
            (0x12, 0x34, 0x81, 0x20, answers, additional);
        reply
    }

    fn relayed(query: &[u8], mut reply: Vec<u8>) -> Vec<u8> {
        relay(
            &mut reply,
            &DnsRequest::read(query, Transport::Udp).unwrap(),
        );
        reply
    }

    #[test]
    fn what_is_passed_on_is_the_askers() {
        let passed = relayed(QUERY, reply(1, 0, &[ADDRESS]));
        assert_eq!(
            (&passed[..4], &passed[QUERY.len()..]),
            (&[0xab, 0xcd, 0x81, 0x80][..], ADDRESS)
        );
    }

    #[test]
    fn the_recursors_opt_record_stays_here_and_the_asker_gets_ours_if_it_sent_one() {
        let cookie = b"\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x0a\0\x08RECURSOR";
        let passed = relayed(QUERY, reply(1, 3, &[ADDRESS, ADDRESS, cookie, ADDRESS]));
        assert_eq!(
            (passed[11], &passed[QUERY.len()..]),
            (1, &[ADDRESS, ADDRESS].concat()[..]),
            "nor what may point behind it"
        );
        let mut asked = [QUERY, OPT].concat();
        asked[11] = 1;
        let passed = relayed(&asked, reply(1, 1, &[ADDRESS, cookie]));
        assert_eq!(
            (passed[11], &passed[QUERY.len()..]),
            (1, &[ADDRESS, OPT].concat()[..])
        );
    }

    #[test]
    fn an_answer_that_is_too_long_is_cut_short_for_who_takes_less() {
        let long = || reply(32, 0, &[&ADDRESS.repeat(32)]);
        let plain = relayed(QUERY, long());
        assert_eq!(
            (plain.len(), plain[2] & 2, &plain[4..12]),
            (QUERY.len(), 2, &[0, 1, 0, 0, 0, 0, 0, 0][..])
        );
        let mut asked = [QUERY, OPT].concat();
        asked[11] = 1;
        assert_eq!(relayed(&asked, long()).len(), long().len() + OPT.len());
    }

    #[test]
    fn what_has_no_question_is_cut_to_its_header() {
        for mut odd in [
            reply(0, 0, &[])[..20].to_vec(),
            [&QUERY[..5], &[0], &QUERY[6..]].concat(),
        ] {
            cut_short(&mut odd);
            assert_eq!((odd.len(), odd[2] & 2, odd[5]), (12, 2, 0));
        }
    }
}
