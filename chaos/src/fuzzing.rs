//! Entry points for fuzzing. No input makes them panic.

use rig::write;

use crate::record::{self, RECORD_BYTES};

/// Decodes a compressed write request. Encoding and decoding it again gives the same.
pub fn fuzz_request(bytes: &[u8]) {
    let Ok(series) = write::decode(bytes) else { return };
    // Compares bytes, because a value can be NaN.
    let message = write::encode(&series);
    let again = write::decode(&write::compress(&message).expect("memory for a request")).expect("written just now");
    assert_eq!(write::encode(&again), message);
}

/// Parses the file of a connection.
pub fn fuzz_account(bytes: &[u8]) {
    let Ok(account) = record::parse(bytes) else { return };
    assert!(account.requests.len() <= bytes.len() / RECORD_BYTES);
    assert!(account.requests.iter().enumerate().all(|(index, record)| record.request == index as u64));
}

#[cfg(test)]
mod tests {
    use canary::{RequestOutcome, WriteRecord};
    use harness::Random;

    use super::*;
    use crate::record::Recorder;
    use crate::record::tests::plan;

    fn mutate(good: &[u8], target: fn(&[u8])) {
        let mut random = Random::new(1);
        for _ in 0..5_000 {
            let mut bytes = good.to_vec();
            for _ in 0..random.below(3) {
                let at = random.below(bytes.len() as u64) as usize;
                bytes[at] = random.bits() as u8;
            }
            if random.below(2) == 0 {
                bytes.truncate(random.below(bytes.len() as u64 + 1) as usize);
            }
            target(&bytes);
        }
    }

    #[test]
    fn no_bytes_make_a_request_panic() {
        let body = plan().request_body(0, 3);
        mutate(&body, fuzz_request);
        // Mutates the uncompressed message, because corrupt compressed data is mostly rejected before the message is
        // decoded.
        mutate(&snap::raw::Decoder::new().decompress_vec(&body).unwrap(), |message| {
            fuzz_request(&write::compress(message).unwrap());
        });
    }

    #[test]
    fn no_bytes_make_a_ledger_panic() {
        let folder = tempfile::tempdir().unwrap();
        let (mut recorder, _) = Recorder::open(folder.path(), 0).unwrap();
        for request in 0..20 {
            recorder.append(&WriteRecord { outcome: RequestOutcome::Acked, attempts: 1, request, at_ms: 7 }).unwrap();
        }
        mutate(&std::fs::read(record::file_of(folder.path(), 0)).unwrap(), fuzz_account);
    }
}
