"""The parts that all benchmarks share: servers, clients, jobs, results and the page."""
