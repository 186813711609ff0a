//! The protobuf codec of the generated Talos clients.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// The initial size of a call's buffers, which grow as needed. With tonic's default of 8 KiB, the idle watches of a
/// cluster would hold 200 KB.
const INITIAL_BUFFER_BYTES: usize = 256;
/// tonic's default. It only matters for streamed requests.
const YIELD_THRESHOLD_BYTES: usize = 32 * 1024;

/// Like [`tonic_prost::ProstCodec`], with smaller buffers.
#[derive(Default)]
pub(super) struct SmallBufferCodec<Request, Response>(PhantomData<(Request, Response)>);

impl<Request: Message + 'static, Response: Message + Default + 'static> Codec for SmallBufferCodec<Request, Response> {
    type Encode = Request;
    type Decode = Response;
    type Encoder = ProstEncoder<Request>;
    type Decoder = ProstDecoder<Response>;

    fn encoder(&mut self) -> ProstEncoder<Request> {
        ProstEncoder::new(BufferSettings::new(INITIAL_BUFFER_BYTES, YIELD_THRESHOLD_BYTES))
    }

    fn decoder(&mut self) -> ProstDecoder<Response> {
        ProstDecoder::new(BufferSettings::new(INITIAL_BUFFER_BYTES, YIELD_THRESHOLD_BYTES))
    }
}
