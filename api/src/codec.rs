//! Encodes messages with prost. tonic's own codec begins with 16 KiB of buffers for each call, and a leader has two open
//! calls for each node.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

use crate::limits::{FIRST_BUFFER_BYTES, JOINED_MESSAGES_BYTES};

/// A codec whose buffers grow with its messages. The generated code uses it.
#[derive(Default)]
pub(crate) struct SmallCodec<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(
            FIRST_BUFFER_BYTES,
            JOINED_MESSAGES_BYTES,
        ))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(
            FIRST_BUFFER_BYTES,
            JOINED_MESSAGES_BYTES,
        ))
    }
}
