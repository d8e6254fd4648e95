//! Tests the encoding of commands and of their results.

use super::*;

#[test]
fn a_nested_batch_is_not_decoded() {
    let done = SingleResult::Done;
    let batch = Command::Batch(vec![SingleCommand::Host(HostCommand::Remove { host: HostId(1) })]);
    let bytes = postcard::to_vec(&batch).expect("it can be written");
    assert_eq!(postcard::from_bytes::<Command>(&bytes), Ok(batch));
    // Deeply nested batches must fail to decode. Build them by repeating a batch's first two bytes: the
    // variant index and a length of one.
    let nested = bytes[..2].repeat(1 << 20);
    assert!(postcard::from_bytes::<Command>(&nested).is_err());
    let result = CommandResult::Batch(vec![Ok(done)]);
    let bytes = postcard::to_vec(&result).expect("it can be written");
    assert_eq!(postcard::from_bytes::<CommandResult>(&bytes), Ok(result));
    // Deeply nested batch results must fail to decode too. Each level has three bytes: the variant index,
    // a length of one and the `Ok` tag.
    let nested = bytes[..3].repeat(1 << 20);
    assert!(postcard::from_bytes::<CommandResult>(&nested).is_err());
}
