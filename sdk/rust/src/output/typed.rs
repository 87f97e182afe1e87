//! Outputs of the contract's plain form, with one value for each.

use millstream_record::Header;

use super::Route;

/// One output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TypedOutput {
    pub(crate) index: u32,
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<u32>,
    pub(crate) timestamp: Option<i64>,
    /// `None` if the input record is unchanged.
    pub(crate) body: Option<TypedBody>,
}

/// Key, value and headers of an output that differs from its input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TypedBody {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl TypedBody {
    pub(crate) fn new<'h>(
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = Header<'h>>,
    ) -> Self {
        let owned = |Header { key, value }| (String::from_utf8_lossy(key).into_owned(), value.map(Vec::from));
        Self { key: key.map(Vec::from), value: value.map(Vec::from), headers: headers.map(owned).collect() }
    }

    pub(super) fn bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(_, value)| value);
        size_of::<Self>() + headers.chain([&self.key, &self.value]).flatten().map(Vec::len).sum::<usize>()
    }
}

impl TypedOutput {
    pub(super) fn new(route: Route<'_>, body: Option<TypedBody>) -> Self {
        let Route { index, topic, partition, timestamp } = route;
        Self { index, topic: topic.map(str::to_owned), partition, timestamp, body }
    }
}
