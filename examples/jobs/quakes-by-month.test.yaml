- name: counts each month of the calendar
  input:
    quakes.lines:
      - {value: "2016/01/31 23:59:59.99,2.8", headers: {columns: "DateTime,Magnitude"}}
      - {value: "2016/02/01 00:00:00.00,5.1", headers: {columns: "DateTime,Magnitude"}}
      - {value: "2016/02/29 12:00:00.00,1.2", headers: {columns: "DateTime,Magnitude"}}
  end: true
  output:
    quakes-by-month:
      - value: {month: "2016-01", earthquakes: 1, strongest: 2.8}
      - value: {month: "2016-02", earthquakes: 2, strongest: 5.1}
