"""my-plugin: keeps the records whose value contains a text, and masks another text in them."""

from dataclasses import dataclass

from millstream import DROP, Outputs, Record, transform


@dataclass
class Config:
    contains: str
    """Records without this text are dropped."""
    mask: str | None = None
    """This text is replaced by ***."""

    def __post_init__(self) -> None:
        if "" in (self.contains, self.mask):
            raise ValueError("`contains` and `mask` must not be empty")


@transform
def keep_and_mask(record: Record, config: Config) -> Outputs:
    text = record.text()
    if config.contains not in text:
        return DROP
    return record.replace(value=text.replace(config.mask, "***")) if config.mask else record
