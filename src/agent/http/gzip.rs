//! gzip for whole bodies. A compressor has 300 KiB of tables, so it is reused.

use bytes::Bytes;
use flate2::{Compress, Compression, Crc, FlushCompress, Status};
use std::sync::{Mutex, MutexGuard};

/// RFC 1952: deflate, no flags, no time, unknown operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// The lowest level whose lists are about as small as at gzip's default. Level 1 makes them twice as large.
pub(super) const LEVEL: Compression = Compression::new(3);
/// Further idle compressors are freed.
const MAX_IDLE: usize = 8;
const COMPRESSOR_BYTES: usize = 312 << 10;

static IDLE: Mutex<Vec<Compress>> = Mutex::new(Vec::new());

fn idle() -> MutexGuard<'static, Vec<Compress>> {
    IDLE.lock().expect("no panic while held")
}

/// The memory of the idle compressors. It is a fixed cost of the process, which no ledger counts.
pub fn idle_compressor_bytes() -> usize {
    idle().len() * COMPRESSOR_BYTES
}

pub(super) fn gzip(plain: &[u8]) -> Bytes {
    let reused = idle().pop();
    let mut compressor = reused.unwrap_or_else(|| Compress::new(LEVEL, false));

    let mut packed = HEADER.to_vec();
    loop {
        packed.reserve(packed.len().max(plain.len() / 8).max(1_024));
        let rest = &plain[compressor.total_in() as usize..];
        let status = compressor.compress_vec(rest, &mut packed, FlushCompress::Finish);
        if status.expect("deflate takes any input") == Status::StreamEnd {
            break;
        }
    }

    compressor.reset();
    let mut idle = idle();
    if idle.len() < MAX_IDLE {
        idle.push(compressor);
    }
    drop(idle);

    let mut checksum = Crc::new();
    checksum.update(plain);
    packed.extend(checksum.sum().to_le_bytes());
    packed.extend(checksum.amount().to_le_bytes());

    // The body may be kept for later readers, and is charged by its length.
    packed.shrink_to_fit();
    packed.into()
}

#[cfg(test)]
mod tests {
    use super::gzip;
    use flate2::read::GzDecoder;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    use std::io::Read;

    #[test]
    fn a_reused_compressor_gives_each_body_back() {
        let word = |number: u32| {
            BuildHasherDefault::<DefaultHasher>::default()
                .hash_one(number)
                .to_le_bytes()
        };
        let noise = Vec::from_iter((0..40_000).flat_map(word));

        for plain in [
            &b""[..],
            &noise,
            &[b'a'; 100_000],
            b"short",
            &noise[..2_000],
        ] {
            let packed = gzip(plain);
            let mut unpacked = Vec::new();
            GzDecoder::new(&packed[..])
                .read_to_end(&mut unpacked)
                .unwrap();

            assert!(unpacked == plain, "{} bytes", plain.len());
            assert_eq!(gzip(plain), packed, "it does not depend on earlier bodies");
        }
    }
}
