"""Builds a plugin: an engine from the cache, with the project's code and packages as data files."""
