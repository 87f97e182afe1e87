# The functions that are written in jq. jaq runs them as they are, without the rewriting that programs get.
# So they have no assignments, and each loop without a natural end calls `_step`.

def error(message): message | error;
def halt_error($code): halt_error;
def select(condition): if condition then . else empty end;
def _truthy: select(.);
def stderr: _log;
def debug: (["DEBUG:", .] | _log) as $logged | .;
def debug(message): [message | debug] as $logged | .;

# Types
def values: select(. != null);
def nulls: select(. == null);
def booleans: select(type == "boolean");
def numbers: select(type == "number");
def strings: select(type == "string");
def arrays: select(type == "array");
def objects: select(type == "object");
def iterables: select(. >= []);
def scalars: select(. < []);
def isfinite: type == "number" and (isinfinite | not);
def finites: select(isfinite);
def normals: select(isnormal);
def abs: if . < 0 then -(.) else . end;
def exp10: pow(10; .);
def pow10: exp10;

# Generators
def range($start; $stop): range($start; $stop; 1);
def range($stop): range(0; $stop; 1);
def limit($count; items): if $count < 0 then items else _limit($count; items) end;
def nth($at; items): if $at < 0 then error("nth doesn't support negative indices") else first(_skip($at; items)) end;
def isempty(items): [first(items)] == [];
def recurse: ..;
def recurse(next): def visit: _step | (., (next | visit)); visit;
def recurse(next; condition): recurse(next | select(condition));
def repeat(next): def again: _step | (next, again); again;
def while(condition; next): def again: _step | if condition then ., (next | again) else empty end; again;
def until(condition; next): def again: _step | if condition then . else next | again end; again;
def any(items; condition): [first(items | condition | _truthy)] != [];
def all(items; condition): any(items; condition | not) | not;
def any(condition): any(.[]; condition);
def all(condition): all(.[]; condition);
def any: any(.);
def all: all(.);

# Arrays and objects
def map(change): [.[] | change];
def map_values(change): _update([path(.[])]; change);
def with_entries(change): [to_entries[] | change] | from_entries;
def add(items): [items] | add;
def first: .[0];
def last: .[-1];
def nth($at): .[$at];
def in(container): . as $name | container | has($name);
def sort_by(key): _sort_by([.[] | [key]]);
def group_by(key): _group_by([.[] | [key]]);
def unique_by(key): [group_by(key)[][0]];
def unique: [_group_by(.)[][0]];
def min_by(key): _min_by([.[] | [key]]);
def max_by(key): _max_by([.[] | [key]]);
def min: _min_by(.);
def max: _max_by(.);
def transpose: . as $rows | [range(map(length) | max // 0) as $column | [$rows[][$column]]];
def combinations: reduce .[] as $choices ([]; . + ($choices[] | _step | [.]));
def combinations($count): . as $choices | [range($count) | $choices] | combinations;
def walk(change):
  def visit: (if type == "object" then map_values(visit) elif type == "array" then map(visit) end) | change;
  visit;
def IN(items): . as $wanted | any(items; . == $wanted);
def IN(wanted; items): any(wanted == items; .);
def INDEX(rows; key): [rows | {key: (key | tostring), value: .}] | from_entries;
def INDEX(key): INDEX(.[]; key);
def JOIN($index; rows; key): rows | [., $index[key]];
def JOIN($index; rows; key; combine): JOIN($index; rows; key) | combine;
def JOIN($index; key): [JOIN($index; .[]; key)];

# Paths
def getpath($path):
  if $path | type != "array" then error("Path must be specified as an array") else reduce $path[] as $step (.; .[$step]) end;
def paths: _skip(1; path(..));
def paths(condition): _skip(1; path(..)) as $path | select(getpath($path) | condition) | $path;
def del(parts): delpaths([path(parts)]);
def pick(parts): . as $whole | reduce path(parts) as $path (null; setpath($path; $whole | getpath($path)));
def tostream:
  def events($path):
    if isempty(.[]?) then [$path, .]
    else keys_unsorted as $steps | ($steps[] as $step | .[$step] | events($path + [$step])), [$path + $steps[-1:]]
    end;
  events([]);
def fromstream(events):
  foreach events as $event ([null, false];
    (if .[1] then null else .[0] end) as $value
    | ($event[0] | length) as $depth
    | if $event | length > 1 then [($value | setpath($event[0]; $event[1])), $depth == 0] else [$value, $depth == 1] end;
    select(.[1])[0]);
def truncate_stream(events): . as $depth | null | events | select(.[0] | length > $depth) | [.[0][$depth:]] + .[1:];

# Regular expressions
def match($regex; $flags): _matches($regex; $flags)[];
def match($regex): match($regex; null);
def capture($regex; $flags): _search($regex; $flags)[1][];
def capture($regex): capture($regex; null);
def scan($regex; $flags): match($regex; "g" + $flags) | if .captures == [] then .string else [.captures[].string] end;
def scan($regex): scan($regex; null);
def split($regex; $flags): _search($regex; "g" + $flags)[0];
def splits($regex; $flags): split($regex; $flags)[];
def splits($regex): splits($regex; null);
def sub($regex; replacement; $flags):
  _search($regex; $flags) as [$gaps, $captures] | _substitute($gaps; [$captures[] | [replacement]])[];
def sub($regex; replacement): sub($regex; replacement; null);
def gsub($regex; replacement; $flags): sub($regex; replacement; "g" + $flags);
def gsub($regex; replacement): sub($regex; replacement; "g");

# Times. The local time zone is UTC.
def todateiso8601: todate;
def fromdateiso8601: fromdate;
def localtime: gmtime;
def strflocaltime($format): strftime($format);
