// The shared components, for views to import in one line.
export { Badge, Card, Facts, Meter, Notice, Prose, Stat, Stats } from './ui/card.js';
export { Button, CopyButton, Segmented } from './ui/button.js';
export { Confirm, Dialog, showDialog } from './ui/dialog.js';
export { Checkbox, Field, Input, SearchBox, Select, TextArea } from './ui/form.js';
export { Icon } from './ui/icon.js';
export { Page, PipelinePage, Tabs, TopicPage } from './ui/page.js';
export { Async, Empty, ErrorNotice, ErrorState, Loading } from './ui/states.js';
export { Pager, Table } from './ui/table.js';
export { toast } from './ui/toast.js';
