//! The checksums of all formats. Data blocks have XXH3, cut to 32 bits. Holdfast's own structures and iSCSI digests
//! have crc32c (RFC 3720 appendix B.4, "CRC-32/ISCSI").
//!
//! A checksum only detects damage. Equal checksums never prove that two blocks are equal (docs/design/store.md#checksums).
//!
//! This is a separate crate because the underlying libraries need `std` to detect CPU features, and the rest
//! of the core does not.

/// Returns the crc32c of `data`. Do not use it for a client's data: all blocks that end with their own crc32c have
/// the same crc32c.
pub fn crc32c(data: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(data)
}

/// Returns the checksum of a data block: the low half of its 64-bit XXH3.
// Inlining would compile the hash into the caller's crate, but only this crate is optimised in every profile.
#[inline(never)]
pub fn block_checksum(block: &[u8]) -> u32 {
    twox_hash::XxHash3_64::oneshot(block) as u32
}

/// Returns the checksum of each `block`-byte chunk of `data`. The length of `data` must be a multiple of
/// `block`.
pub fn block_checksums(data: &[u8], block: usize) -> Vec<u32> {
    assert_eq!(data.len() % block, 0, "data is not whole blocks");
    data.chunks_exact(block).map(block_checksum).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_test_vectors_hold() {
        // The first two test vectors are from RFC 3720 B.4.
        assert_eq!(crc32c(&[0; 32]), 0x8A91_36AA);
        assert_eq!(crc32c(&[0xff; 32]), 0x62A8_AB43);
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
    }

    #[test]
    fn blocks_are_summed_one_by_one() {
        let data = [[1u8; 512], [2u8; 512]].concat();
        assert_eq!(block_checksums(&data, 512), [block_checksum(&data[..512]), block_checksum(&data[512..])]);
    }

    #[test]
    fn a_block_checksum_is_the_low_half_of_xxh3() {
        // The values are from the reference implementation, libxxhash.
        let counting: Vec<u8> = (0..4096).map(|n| n as u8).collect();
        assert_eq!([block_checksum(&[0; 4096]), block_checksum(&counting)], [0x48C6_89BA, 0x0787_9151]);
    }

    #[test]
    fn blocks_that_end_with_their_own_crc32c_have_different_checksums() {
        let [a, b] = [[1; 4092], [2; 4092]].map(|body| [&body[..], &crc32c(&body).to_le_bytes()].concat());
        assert_eq!(crc32c(&a), crc32c(&b));
        assert_ne!(block_checksum(&a), block_checksum(&b));
    }
}
