//! Subscribes and publishes to an MQTT broker.
