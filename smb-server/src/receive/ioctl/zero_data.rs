//! FSCTL_SET_ZERO_DATA (MS-FSA 2.1.5.10.38): bytes become zero, the size stays.

use std::sync::Arc;

use smb_backend::Range;
use smb_proto::{fsctl::SetZeroData, message::ioctl::IoctlRequest};

use crate::{error::Refusal, fs, receive::RequestContext, state::Open};

/// Zeroes the range.
pub(super) async fn zero(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    let input =
        SetZeroData::decode(&request.input).map_err(|_| Refusal::invalid("a short range"))?;
    if open.is_directory {
        return Err(Refusal::invalid("a directory has no data"));
    }
    let negative = |offset: u64| i64::try_from(offset).is_err();
    if negative(input.file_offset)
        || negative(input.beyond_final_zero)
        || input.file_offset > input.beyond_final_zero
    {
        return Err(Refusal::invalid("not a range"));
    }
    let (offset, length) = (
        input.file_offset,
        input.beyond_final_zero - input.file_offset,
    );
    fs::data::zero(ctx, open, Range { offset, length }).await
}
