"""Uses the library that the key of a record names."""

import bs4
import dateutil.parser
import dateutil.tz
import jinja2
import jsonschema
import maxminddb.decoder
import phonenumbers
import pydantic
import requests
import yaml
from google.protobuf import json_format, struct_pb2
from millstream import transform

PARIS = dateutil.tz.gettz("Europe/Paris")


class Order(pydantic.BaseModel):
    id: int


def through_protobuf(text):
    encoded = json_format.Parse(text, struct_pb2.Struct()).SerializeToString()
    return json_format.MessageToDict(struct_pb2.Struct.FromString(encoded))


USES = {
    "requests": lambda text: requests.Request("GET", text, params={"q": "a b"}).prepare().url,
    "pydantic": lambda text: Order.parse_raw(text).id,
    "jsonschema": lambda text: jsonschema.Draft7Validator({"maxLength": 2}).is_valid(text),
    "dateutil": lambda text: dateutil.parser.parse(text).astimezone(PARIS).hour,
    "yaml": yaml.safe_load,
    "jinja2": lambda text: jinja2.Template(text, autoescape=True).render(name="<a>"),
    "bs4": lambda text: bs4.BeautifulSoup(text, "html.parser").select_one("p > b").text,
    "phonenumbers": lambda text: phonenumbers.region_code_for_number(phonenumbers.parse(text)),
    "maxminddb": lambda text: maxminddb.decoder.Decoder(text.encode()).decode(0)[0],
    "protobuf": through_protobuf,
}


@transform
def use(record):
    return record.replace(json=[USES[record.key.decode()](record.text())])
