// my-plugin: counts the records of each key. The counts are state, which survives restarts.

#include <inttypes.h>
#include <stdio.h>

#include "bindings/plugin.h"
#include "json.h"

typedef exports_millstream_plugin_transform_message_t message_t;
typedef exports_millstream_plugin_transform_output_t output_t;
typedef exports_millstream_plugin_transform_rejected_record_t rejected_t;
typedef exports_millstream_plugin_transform_batch_error_t batch_error_t;
typedef millstream_state_stores_change_t change_t;

static plugin_string_t store = {(uint8_t *)"counts", 6};

// The keys of a batch in their order, each once, and their counts.
typedef struct {
  plugin_list_u8_t *keys;
  uint64_t *counts;
  size_t len;
} counts_t;

// Gets the pipeline's `config:` as JSON. False refuses it; `err` is shown to whoever deploys the plugin.
bool exports_millstream_plugin_transform_init(plugin_string_t *config, plugin_string_t *err) {
  bytes_t text = {config->ptr, config->len};
  bool fits = json_is(text, "null") || json_is(text, "{}");
  if (!fits) plugin_string_dup(err, "this plugin has no configuration");
  plugin_string_free(config);
  return fits;
}

static int compare_keys(const void *a, const void *b) {
  const plugin_list_u8_t *left = a, *right = b;
  int order = memcmp(left->ptr, right->ptr, left->len < right->len ? left->len : right->len);
  return order ? order : (left->len > right->len) - (left->len < right->len);
}

static counts_t distinct_keys(const exports_millstream_plugin_transform_list_message_t *messages) {
  counts_t all = {allocate(messages->len * sizeof(plugin_list_u8_t)), NULL, 0};
  for (size_t i = 0; i < messages->len; i++)
    if (messages->ptr[i].key.is_some) all.keys[all.len++] = messages->ptr[i].key.val;
  qsort(all.keys, all.len, sizeof *all.keys, compare_keys);
  size_t distinct = 0;
  for (size_t i = 0; i < all.len; i++)
    if (!distinct || compare_keys(&all.keys[distinct - 1], &all.keys[i])) all.keys[distinct++] = all.keys[i];
  all.len = distinct;
  all.counts = allocate(all.len * sizeof *all.counts);
  memset(all.counts, 0, all.len * sizeof *all.counts);
  return all;
}

static plugin_option_list_u8_t text_of(uint64_t count) {
  char digits[24];
  size_t len = (size_t)snprintf(digits, sizeof digits, "%" PRIu64, count);
  return (plugin_option_list_u8_t){true, {memcpy(allocate(len), digits, len), len}};
}

// An error of the state stops the stage: a person has to look. All errors have a text, which is `err`'s now.
static bool stop(batch_error_t *err, millstream_state_stores_error_t reason) {
  err->tag = MILLSTREAM_PLUGIN_TYPES_BATCH_ERROR_STOP;
  err->val.stop = reason.val.invalid;
  return false;
}

// Reads the counts of all keys with one call.
static bool read_counts(counts_t *all, batch_error_t *err) {
  plugin_list_list_u8_t keys = {all->keys, all->len};
  millstream_state_stores_list_option_value_t values;
  millstream_state_stores_error_t reason;
  if (!millstream_state_stores_get(&store, &keys, &values, &reason)) return stop(err, reason);
  bool are_numbers = true;
  for (size_t i = 0; i < values.len; i++) {
    if (!values.ptr[i].is_some) continue;
    const char *digits = (const char *)values.ptr[i].val.bytes.ptr;
    json_t json = {digits, digits + values.ptr[i].val.bytes.len};
    are_numbers = json_number(&json, &all->counts[i]) && are_numbers;
  }
  millstream_state_stores_list_option_value_free(&values);
  if (are_numbers) return true;
  plugin_string_dup(&reason.val.invalid, "a count is not a number");
  return stop(err, reason);
}

// Writes the counts of all keys with one call.
static bool write_counts(const counts_t *all, batch_error_t *err) {
  millstream_state_stores_list_change_t changes = {allocate(all->len * sizeof(change_t)), all->len};
  for (size_t i = 0; i < all->len; i++)
    changes.ptr[i] = (change_t){.key = all->keys[i], .value = text_of(all->counts[i])};
  millstream_state_stores_error_t reason;
  bool is_written = millstream_state_stores_write(&store, &changes, &reason);
  for (size_t i = 0; i < all->len; i++) free(changes.ptr[i].value.val.ptr);
  free(changes.ptr);
  return is_written ? true : stop(err, reason);
}

// The record with its key's count as the value. Key and headers are the output's now.
static output_t counted(uint32_t index, message_t *message, uint64_t count) {
  output_t output = {.index = index, .body = {.is_some = true}};
  output.body.val.key = message->key;
  output.body.val.value = text_of(count);
  output.body.val.headers = message->headers;
  message->key.is_some = false;
  message->headers.len = 0;
  return output;
}

// Gets one batch. Its changes of the state are written together with its outputs, or not at all. What is returned is
// freed by the bindings.
bool exports_millstream_plugin_transform_transform(exports_millstream_plugin_transform_batch_info_t *batch,
                                                   exports_millstream_plugin_transform_list_message_t *messages,
                                                   exports_millstream_plugin_transform_batch_output_t *ret,
                                                   batch_error_t *err) {
  counts_t all = distinct_keys(messages);
  // An error ends the instance with its stage, so there is nothing to free.
  if (!read_counts(&all, err)) return false;
  ret->outputs.ptr = allocate(messages->len * sizeof(output_t));
  ret->outputs.len = 0;
  ret->rejected.ptr = allocate(messages->len * sizeof(rejected_t));
  ret->rejected.len = 0;
  for (uint32_t index = 0; index < messages->len; index++) {
    message_t *message = &messages->ptr[index];
    if (!message->key.is_some) {
      rejected_t *rejected = &ret->rejected.ptr[ret->rejected.len++];
      rejected->index = index;
      plugin_string_dup(&rejected->reason, "the key is null");
      continue;
    }
    plugin_list_u8_t *key = bsearch(&message->key.val, all.keys, all.len, sizeof *all.keys, compare_keys);
    ret->outputs.ptr[ret->outputs.len++] = counted(index, message, ++all.counts[key - all.keys]);
  }
  if (!write_counts(&all, err)) return false;
  free(all.keys);
  free(all.counts);
  // The bindings free no empty list.
  if (ret->outputs.len == 0) free(ret->outputs.ptr);
  if (ret->rejected.len == 0) free(ret->rejected.ptr);
  exports_millstream_plugin_transform_list_message_free(messages);
  exports_millstream_plugin_transform_batch_info_free(batch);
  return true;
}
