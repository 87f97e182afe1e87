//! Writes records to an S3 bucket, as JSON lines or Parquet.
