# Classifies support tickets through an OpenAI-compatible endpoint. Its key is the node's secret llm-key.
#
#   millstream apply classify.yaml --set API=https://llm.example.com --set MODEL=small
pipeline: classify
topics: {tickets: {}, tickets.classified: {}, tickets.rejected: {}}
plugins:
  model:
    file: builtin:http
    config:
      url: "${API}/v1/chat/completions"
      token: llm-key
      body:
        model: "${MODEL}"
        temperature: 0
        messages:
          - {role: system, content: "Classify the ticket. Answer with one word: billing, bug or other."}
          - {role: user, content: "{value.text}"}
      select: choices.0.message.content
      as: category
    grants: {http: ["${API}"], secrets: [llm-key]}
    calls: {concurrency: 16, per_minute: 500, timeout_ms: 2m}
stages:
  classify: {from: tickets, plugin: model, to: tickets.classified, on_error: {dead_letter: tickets.rejected}}
