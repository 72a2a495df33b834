//! A split-block Bloom filter, as in Parquet, with a checksum in each block. So one small read answers for a hash, and
//! bytes that were damaged or overwritten can never deny one.

use xxhash_rust::xxh3::xxh3_64_with_seed;

const WORDS: usize = 8;
pub(super) const BLOCK_BYTES: usize = (WORDS + 1) * size_of::<u32>();
/// One in about 30,000 other hashes is then taken for one of them. A lookup asks hundreds of filters, so that has to be rare.
const HASHES_PER_BLOCK: usize = 8;
const SALTS: [u32; WORDS] =
    [0x47b6137b, 0x44974d91, 0x8824ad5b, 0xa2b7289d, 0x705495c7, 0x2df1424b, 0x9efc4947, 0x5c6bfb31];

/// The number of blocks for so many distinct hashes. It is round in binary, so that they divide into many stripes.
pub(super) fn blocks_for(hashes: usize) -> u64 {
    let blocks = hashes.div_ceil(HASHES_PER_BLOCK).max(1) as u64;
    blocks.next_multiple_of(blocks.next_power_of_two().div_ceil(32))
}

pub(super) fn block_of(hash: u64, blocks: u64) -> u64 {
    ((hash >> 32) * blocks) >> 32
}

/// `seed` tells its blocks from those of any other filter.
pub(super) fn build(hashes: &[u64], blocks: u64, seed: u64) -> Vec<u8> {
    let mut bytes = vec![0; blocks as usize * BLOCK_BYTES];
    let (all, _) = bytes.as_chunks_mut::<BLOCK_BYTES>();
    for hash in hashes {
        let block = &mut all[block_of(*hash, blocks) as usize];
        bits(*hash).for_each(|bit| block[bit / 8] |= 1 << (bit % 8));
    }
    for (number, block) in (0..).zip(all) {
        let sum = checksum(block, seed, number);
        block[BLOCK_BYTES - sum.len()..].copy_from_slice(&sum);
    }
    bytes
}

/// Whether the block with this number may have the hash. None if it is not that block of that filter.
pub(super) fn may_contain(block: &[u8; BLOCK_BYTES], seed: u64, number: u64, hash: u64) -> Option<bool> {
    block.ends_with(&checksum(block, seed, number)).then(|| bits(hash).all(|bit| block[bit / 8] & 1 << (bit % 8) != 0))
}

/// One in each word.
fn bits(hash: u64) -> impl Iterator<Item = usize> {
    SALTS.into_iter().enumerate().map(move |(word, salt)| 32 * word + ((hash as u32).wrapping_mul(salt) >> 27) as usize)
}

fn checksum(block: &[u8; BLOCK_BYTES], seed: u64, number: u64) -> [u8; 4] {
    (xxh3_64_with_seed(&block[..WORDS * size_of::<u32>()], seed.wrapping_add(number)) as u32).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn it_has_its_hashes_few_others_and_knows_of_damage() {
        let all = Vec::from_iter((0..300_000_u64).map(|number| xxh3_64(&number.to_le_bytes())));
        let (own, others) = all.split_at(20_000);
        let blocks = blocks_for(own.len());
        let ask = |bytes: &[u8], seed, hash: &u64| {
            let number = block_of(*hash, blocks);
            may_contain(&bytes.as_chunks().0[number as usize], seed, number, *hash)
        };
        let bytes = build(own, blocks, 7);
        assert!(own.iter().all(|hash| ask(&bytes, 7, hash) == Some(true)));
        assert!(others.iter().filter(|hash| ask(&bytes, 7, hash) != Some(false)).count() < 28);
        assert_eq!((ask(&bytes, 8, &own[0]), ask(&vec![0; bytes.len()], 7, &own[0])), (None, None));
    }
}
