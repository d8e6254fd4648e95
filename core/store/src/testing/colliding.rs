//! Different blocks with one checksum, which show whether any code takes a checksum for a block's identity.
//!
//! For each 64-bit word, XXH3 adds the word and the product of its halves to its sums. The halves are first XORed
//! with a public secret. A word whose low half equals the secret thus adds only itself, and two such words with
//! opposite high halves cancel out.

use holdfast_types::BLOCK_BYTES;

/// The bytes of XXH3's default secret that meet the low halves of the words at offsets 0 and 64.
const SECRET: [[u8; 4]; 2] = [[0xb8, 0xfe, 0x6c, 0x39], [0x7c, 0x01, 0x81, 0x2c]];

/// Returns a block that holds `number`. All these blocks have the same checksum.
pub fn colliding_block(number: u32) -> [u8; BLOCK_BYTES] {
    let mut block = [0xc0; BLOCK_BYTES];
    block[..8].copy_from_slice([SECRET[0], number.to_le_bytes()].as_flattened());
    block[64..72].copy_from_slice([SECRET[1], number.wrapping_neg().to_le_bytes()].as_flattened());
    block
}

/// Returns the number in a block from [`colliding_block`], or `None` for other data.
pub fn colliding_number(block: &[u8]) -> Option<u32> {
    let number = u32::from_le_bytes(*block.get(4..)?.first_chunk()?);
    (block == colliding_block(number)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_checksum::block_checksum;

    #[test]
    fn all_colliding_blocks_have_one_checksum_and_keep_their_number() {
        for number in [1, 2, 77_777, u32::MAX] {
            assert_eq!(block_checksum(&colliding_block(number)), block_checksum(&colliding_block(0)));
            assert_eq!(colliding_number(&colliding_block(number)), Some(number));
        }
        assert_eq!(colliding_number(&[0; BLOCK_BYTES]), None);
    }
}
