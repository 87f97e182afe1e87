# The answers that no case can get from a host, and why.
- {function: files.open, error: unavailable, why: a granted file has to be there when the pipeline is applied}
- {function: files.file.size, error: unavailable, why: only a failing disk makes it}
- {function: secrets.get, error: unavailable, why: a granted secret has to be there when the pipeline is applied}
- {function: directories.append, error: full, why: a case can't fill the disk}
- {function: directories.append, error: unavailable, why: only a failing disk makes it}
- {function: schemas.contains, error: not-granted, why: only a registry with access control refuses a subject}
- {function: progress.key, error: stopping, why: only a failure of the cluster while the key is stored makes it}
