//! Creates and registers a metric in one step.

use prometheus_client::registry::{Metric, Registry, Unit};

pub(super) trait NewMetric {
    fn metric<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M;

    fn measure<M: Metric + Clone>(&mut self, name: &str, help: &str, unit: Unit, metric: M) -> M;

    fn bytes<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        self.measure(name, help, Unit::Bytes, M::default())
    }

    fn records<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        self.measure(name, help, Unit::Other("records".to_owned()), M::default())
    }
}

impl NewMetric for Registry {
    fn metric<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        let metric = M::default();
        self.register(name, help, metric.clone());
        metric
    }

    fn measure<M: Metric + Clone>(&mut self, name: &str, help: &str, unit: Unit, metric: M) -> M {
        self.register_with_unit(name, help, unit, metric.clone());
        metric
    }
}
