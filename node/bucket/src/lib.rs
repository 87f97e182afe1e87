//! S3 buckets, and the credentials of AWS.
