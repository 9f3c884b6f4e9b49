/// Why bytes could not be decoded. Samples are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The chunk is shorter than its header.
    #[error("a chunk of {bytes} bytes has no header")]
    NoHeader {
        /// Length of the chunk.
        bytes: usize,
    },
    /// The chunk ends within a sample.
    #[error("chunk ends within sample {sample} of {sample_count}")]
    Truncated {
        sample: u16,
        /// The count in the header.
        sample_count: u16,
    },
    /// A varint has more than 64 bits.
    #[error("timestamp of sample {sample} of {sample_count} is longer than 64 bits")]
    VarintOverflow {
        sample: u16,
        /// The count in the header.
        sample_count: u16,
    },
    /// A window of value bits exceeds 64 bits.
    #[error("value of sample {sample} of {sample_count} has {leading} leading zeros and {significant} bits")]
    Window {
        sample: u16,
        /// The count in the header.
        sample_count: u16,
        /// Number of leading zero bits.
        leading: u8,
        /// Number of significant bits.
        significant: u8,
    },
    /// A window of histogram bits exceeds 64 bits.
    #[error("a value of histogram {sample} of {sample_count} has more than 64 bits")]
    HistogramWindow {
        sample: u16,
        /// The count in the header.
        sample_count: u16,
    },
    /// The chunk ends within the layout of its histograms.
    #[error("chunk ends within the layout of its histograms")]
    LayoutTruncated,
    /// The named part of a packed chunk is invalid.
    #[error("packed chunk has invalid {0}")]
    Packed(&'static str),
    /// The layout claims more spans, bounds or buckets than fit into the chunk.
    #[error("chunk of histograms claims {count} spans, bounds or buckets with {left_bits} bits left")]
    LayoutCount {
        count: u64,
        /// Number of remaining bits.
        left_bits: usize,
    },
    /// A span has numbers of more than 32 bits.
    #[error("chunk of histograms has a span of length {length} at offset {offset}")]
    Span {
        /// In buckets.
        length: u64,
        /// In buckets, from the end of the previous span.
        offset: i64,
    },
    #[error("a skeleton is corrupt")]
    Skeleton,
    /// The caller needs all samples.
    #[error("a skeleton lacks samples, and only queries can read it")]
    NotAllSamples,
    /// The layout is invalid.
    #[error("layout of a chunk of histograms: {0}")]
    Layout(#[source] model::HistogramError),
}
