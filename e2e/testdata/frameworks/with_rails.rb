require "logger"
require "active_record"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
class Order < ActiveRecord::Base; end

data = ENV.fetch("DATA")
[42, ENV.fetch("UUID"), "ord_9s6XK"].product([false, true]) do |id, commit|
  Order.transaction do
    order = Order.find(1)
    order.state = id.to_s
    PUBLISH
    order.save!
    raise ActiveRecord::Rollback unless commit
  end
end
