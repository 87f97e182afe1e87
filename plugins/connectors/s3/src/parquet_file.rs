//! Writes rows as a Parquet file. This is the only module that uses the crate `parquet`, which is compiled only for
//! WebAssembly.

use std::sync::Arc;

use millstream_sdk::prelude::*;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{Type as Node, TypePtr};

use crate::cell::Cell;
use crate::columns::{Columns, Scalar, Type};
use crate::shred::{Levels, Table};

/// The memory of the values at which a row group ends.
const GROUP_BYTES_MAX: usize = 6 * 1024 * 1024;

/// The values of a scalar column in a row group. Only the list for its physical type is used.
#[derive(Default)]
struct Leaf {
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    booleans: Vec<bool>,
    ints32: Vec<i32>,
    ints64: Vec<i64>,
    floats: Vec<f32>,
    doubles: Vec<f64>,
    /// The values of byte arrays, one after the other.
    bytes: Vec<u8>,
    lengths: Vec<usize>,
}

/// Returns a file with these rows, which fit the table.
pub(crate) fn write<'a>(
    table: &Table,
    rows: impl Iterator<Item = Result<&'a str>>,
    is_compressed: bool,
) -> Result<Vec<u8>> {
    let failed = |error: ParquetError| Error::stop(format!("the Parquet file can't be written: {error}"));
    let columns = table.columns();
    let schema =
        fields(&columns).and_then(|fields| Node::group_type_builder("schema").with_fields(fields).build());
    let compression = if is_compressed { Compression::SNAPPY } else { Compression::UNCOMPRESSED };
    let properties = WriterProperties::builder().set_compression(compression).build();
    let mut file =
        SerializedFileWriter::new(Vec::new(), Arc::new(schema.map_err(failed)?), Arc::new(properties))
            .map_err(failed)?;
    let mut leaves: Vec<Leaf> = columns.leaves().iter().map(|_| Leaf::default()).collect();
    let (mut rows, mut bytes) = (rows.peekable(), 0);
    while let Some(row) = rows.next() {
        table.shred(row?, &mut |leaf, levels, cell| bytes += leaves[leaf].push(levels, cell))?;
        if bytes >= GROUP_BYTES_MAX || rows.peek().is_none() {
            write_group(&mut file, &mut leaves).map_err(failed)?;
            metrics::counter("row_groups", 1)?;
            bytes = 0;
        }
    }
    file.into_inner().map_err(failed)
}

fn write_group(file: &mut SerializedFileWriter<Vec<u8>>, leaves: &mut [Leaf]) -> Result<(), ParquetError> {
    let mut group = file.next_row_group()?;
    for leaf in leaves {
        let mut column = group.next_column()?.expect("the schema has a column for each leaf");
        std::mem::take(leaf).write(column.untyped())?;
        column.close()?;
    }
    group.close().map(drop)
}

impl Leaf {
    /// Returns the memory that the value takes.
    fn push(&mut self, levels: Levels, cell: Option<Cell<'_>>) -> usize {
        self.definitions.push(levels.definition);
        self.repetitions.push(levels.repetition);
        let Some(cell) = cell else { return size_of::<Levels>() };
        let before = self.bytes.len();
        match cell {
            Cell::Boolean(value) => self.booleans.push(value),
            Cell::Int32(value) => self.ints32.push(value),
            Cell::Int64(value) => self.ints64.push(value),
            Cell::Float(value) => self.floats.push(value),
            Cell::Double(value) => self.doubles.push(value),
            Cell::Int128(value) => self.push_bytes(&value.to_be_bytes()),
            Cell::Bytes(value) => self.push_bytes(&value),
        }
        size_of::<Levels>() + size_of::<i64>() + self.bytes.len() - before
    }

    fn push_bytes(&mut self, value: &[u8]) {
        self.bytes.extend_from_slice(value);
        self.lengths.push(value.len());
    }

    fn write(self, column: &mut ColumnWriter<'_>) -> Result<usize, ParquetError> {
        let (definitions, repetitions) = (Some(&self.definitions[..]), Some(&self.repetitions[..]));
        let (all, mut end) = (ByteArray::from(self.bytes), 0);
        let arrays = self.lengths.iter().map(|&length| {
            end += length;
            all.slice(end - length, length)
        });
        match column {
            ColumnWriter::BoolColumnWriter(to) => to.write_batch(&self.booleans, definitions, repetitions),
            ColumnWriter::Int32ColumnWriter(to) => to.write_batch(&self.ints32, definitions, repetitions),
            ColumnWriter::Int64ColumnWriter(to) => to.write_batch(&self.ints64, definitions, repetitions),
            ColumnWriter::FloatColumnWriter(to) => to.write_batch(&self.floats, definitions, repetitions),
            ColumnWriter::DoubleColumnWriter(to) => to.write_batch(&self.doubles, definitions, repetitions),
            ColumnWriter::ByteArrayColumnWriter(to) => {
                to.write_batch(&arrays.collect::<Vec<_>>(), definitions, repetitions)
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(to) => to.write_batch(
                &arrays.map(FixedLenByteArray::from).collect::<Vec<_>>(),
                definitions,
                repetitions,
            ),
            ColumnWriter::Int96ColumnWriter(_) => unreachable!("no column has this type"),
        }
    }
}

fn fields(columns: &Columns) -> Result<Vec<TypePtr>, ParquetError> {
    columns.list().iter().map(|(name, column)| node(name, column)).collect()
}

fn node(name: &str, column: &Type) -> Result<TypePtr, ParquetError> {
    let group = Node::group_type_builder(name).with_repetition(Repetition::OPTIONAL);
    let node = match column {
        Type::Scalar(scalar) => scalar_node(name, *scalar),
        Type::Object(columns) => group.with_fields(fields(columns)?).build(),
        Type::Map(value) => {
            let key = Node::primitive_type_builder("key", Physical::BYTE_ARRAY)
                .with_repetition(Repetition::REQUIRED);
            let key = key.with_logical_type(Some(LogicalType::String)).build()?;
            let entry = Node::group_type_builder("key_value").with_repetition(Repetition::REPEATED);
            let entry = entry.with_fields(vec![Arc::new(key), node("value", value)?]).build()?;
            group.with_logical_type(Some(LogicalType::Map)).with_fields(vec![Arc::new(entry)]).build()
        }
        Type::List(element) => {
            let list = Node::group_type_builder("list").with_repetition(Repetition::REPEATED);
            let list = list.with_fields(vec![node("element", element)?]).build()?;
            group.with_logical_type(Some(LogicalType::List)).with_fields(vec![Arc::new(list)]).build()
        }
    };
    node.map(Arc::new)
}

fn scalar_node(name: &str, scalar: Scalar) -> Result<Node, ParquetError> {
    let of = |physical, logical| Node::primitive_type_builder(name, physical).with_logical_type(logical);
    let node = match scalar {
        Scalar::Boolean => of(Physical::BOOLEAN, None),
        Scalar::Int32 => of(Physical::INT32, None),
        Scalar::Int64 => of(Physical::INT64, None),
        Scalar::Uint64 => of(Physical::INT64, Some(LogicalType::integer(64, false))),
        Scalar::Float => of(Physical::FLOAT, None),
        Scalar::Double => of(Physical::DOUBLE, None),
        Scalar::Decimal { precision, scale } => {
            let (precision, scale) = (precision.into(), scale.into());
            let node = of(Physical::FIXED_LEN_BYTE_ARRAY, Some(LogicalType::decimal(scale, precision)));
            node.with_length(16).with_precision(precision).with_scale(scale)
        }
        Scalar::Null => of(Physical::INT32, Some(LogicalType::Unknown)),
        Scalar::String | Scalar::AnyText => of(Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Scalar::Bytes => of(Physical::BYTE_ARRAY, None),
        Scalar::Json | Scalar::EmptyObject => of(Physical::BYTE_ARRAY, Some(LogicalType::Json)),
        Scalar::Date => of(Physical::INT32, Some(LogicalType::Date)),
        Scalar::Time => of(Physical::INT64, Some(LogicalType::time(false, TimeUnit::MICROS))),
        Scalar::Timestamp { is_utc, has_nanos } => {
            let unit = if has_nanos { TimeUnit::NANOS } else { TimeUnit::MICROS };
            of(Physical::INT64, Some(LogicalType::timestamp(is_utc, unit)))
        }
    };
    node.with_repetition(Repetition::OPTIONAL).build()
}
